//! Declares enumerations that travel as strings, and to which a later version may add values.

/// Declares enumerations with a name for each variant. Any other name is kept in the variant `Unknown`.
macro_rules! open_enums {
    ($($(#[$doc:meta])* $type:ident { $($variant:ident = $name:literal,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type {
            $($variant,)*
            /// A name that this version does not know.
            Unknown(String),
        }

        impl $type {
            /// The names that this version knows.
            pub const NAMES: &[&str] = &[$($name),*];

            pub fn name(&self) -> &str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Unknown(name) => name,
                }
            }
        }

        impl From<&str> for $type {
            fn from(name: &str) -> Self {
                match name {
                    $($name => Self::$variant,)*
                    other => Self::Unknown(other.to_owned()),
                }
            }
        }

        impl Default for $type {
            fn default() -> Self {
                Self::Unknown(String::new())
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
                output.serialize_str(self.name())
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(input).map(|name| name.as_str().into())
            }
        }

        impl utoipa::PartialSchema for $type {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                use utoipa::openapi::schema::{ObjectBuilder, Schema, Type};
                let names = Some(Self::NAMES.iter().copied());
                let object = ObjectBuilder::new().schema_type(Type::String).enum_values(names);
                utoipa::openapi::RefOr::T(Schema::Object(object.build()))
            }
        }

        impl utoipa::ToSchema for $type {}
    )*};
}

pub(super) use open_enums;
