//! Loads the library, and declares the types and functions of `gssapi.h`, `gssapi_ext.h` and `krb5.h` that are used.

use std::ffi::{c_char, c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

use crate::{Error, ErrorKind};

const FILE_NAME: &str = "libgssapi_krb5.so.2";
/// The bits of a major status that mean a failure.
const ERROR_BITS: u32 = 0xffff_0000;
/// The major statuses that come without a useful minor status.
const BAD_SIGNATURE: u32 = 6 << 16;
const DEFECTIVE_TOKEN: u32 = 9 << 16;
const MAJOR_CODE: c_int = 1;
const MINOR_CODE: c_int = 2;

pub static KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
pub static PRINCIPAL_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
pub static HOST_BASED_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

/// A pointer to an object that only the library can read.
pub type Handle = *mut c_void;

#[repr(C)]
pub struct Oid {
    length: u32,
    elements: *const u8,
}

// SAFETY: An OID points to static bytes that never change.
unsafe impl Sync for Oid {}

impl Oid {
    const fn new(bytes: &'static [u8]) -> Self {
        Self { length: bytes.len() as u32, elements: bytes.as_ptr() }
    }
}

#[repr(C)]
pub struct OidSet {
    pub count: usize,
    pub elements: *const Oid,
}

/// The keys and values that say where credentials are.
#[repr(C)]
pub struct Store {
    pub count: u32,
    pub elements: *const [*const c_char; 2],
}

#[repr(C)]
pub struct Buffer {
    length: usize,
    value: *const u8,
}

impl Buffer {
    pub fn of(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr() }
    }

    pub fn of_mut(bytes: &mut [u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_mut_ptr() }
    }
}

macro_rules! declare_functions {
    ($($name:ident($($argument:ty),+) -> $result:ty;)+) => {
        pub struct Library {
            $(pub $name: unsafe extern "C" fn($($argument),+) -> $result,)+
            _loaded: libloading::Library,
        }

        fn load(file_name: &str) -> Result<Library, libloading::Error> {
            // SAFETY: The library's initializers have no preconditions, and the signatures are those of its headers.
            // It stays loaded for as long as the pointers exist.
            unsafe {
                let loaded = libloading::Library::new(file_name)?;
                $(let $name = *loaded.get(stringify!($name).as_bytes())?;)+
                Ok(Library { $($name,)+ _loaded: loaded })
            }
        }
    };
}

declare_functions! {
    gss_import_name(*mut u32, *const Buffer, *const Oid, *mut Handle) -> u32;
    gss_acquire_cred_from(
        *mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut Handle, *mut u32
    ) -> u32;
    gss_store_cred_into(*mut u32, Handle, c_int, *const Oid, u32, u32, *const Store, *mut Handle, *mut c_int) -> u32;
    gss_init_sec_context(
        *mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer, *mut Handle, *mut Buffer,
        *mut u32, *mut u32
    ) -> u32;
    gss_wrap(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;
    gss_unwrap(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
    gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    gss_release_buffer(*mut u32, *mut Buffer) -> u32;
    gss_release_name(*mut u32, *mut Handle) -> u32;
    gss_release_cred(*mut u32, *mut Handle) -> u32;
    gss_delete_sec_context(*mut u32, *mut Handle, *mut Buffer) -> u32;
    krb5_init_context(*mut Handle) -> i32;
    krb5_free_context(Handle) -> ();
    krb5_cc_resolve(Handle, *const c_char, *mut Handle) -> i32;
    krb5_cc_destroy(Handle, Handle) -> i32;
}

impl Library {
    /// Returns the library. A failure is not remembered, so the package can be installed while the process runs.
    pub fn get() -> Result<&'static Self, Error> {
        static LOADED: OnceLock<Library> = OnceLock::new();
        match LOADED.get() {
            Some(library) => Ok(library),
            None => Self::open(FILE_NAME).map(|library| LOADED.get_or_init(|| library)),
        }
    }

    fn open(file_name: &str) -> Result<Self, Error> {
        load(file_name).map_err(|error| {
            let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), |cause| cause.to_string());
            Error::other(format!(
                "cannot load MIT Kerberos ({cause}); install the package libgssapi-krb5-2 (Debian, Ubuntu) or \
                 krb5-libs (Red Hat) on every node"
            ))
        })
    }

    /// Runs a call that takes a minor status and may fill a buffer. Returns the major status and the buffer's bytes.
    ///
    /// # Safety
    /// `call` must leave the buffer empty, or let the library fill it.
    pub unsafe fn call(
        &self,
        call: impl FnOnce(*mut u32, *mut Buffer) -> u32,
    ) -> Result<(u32, Vec<u8>), Error> {
        let (mut minor, mut output) = (0, Buffer { length: 0, value: null() });
        let major = call(&raw mut minor, &raw mut output);
        // SAFETY: The caller guarantees that the buffer is empty or belongs to the library.
        let bytes = unsafe { self.take(output) };
        if major & ERROR_BITS == 0 {
            return Ok((major, bytes));
        }
        let (code, kind) = if minor != 0 && ![DEFECTIVE_TOKEN, BAD_SIGNATURE].contains(&major) {
            (minor, MINOR_CODE)
        } else {
            (major, MAJOR_CODE)
        };
        let mut text = Buffer { length: 0, value: null() };
        // SAFETY: The pointers are valid, and the library fills the buffer. This thread made the failed call, so
        // the library still has its details.
        let text = unsafe {
            (self.gss_display_status)(&mut 0, code, kind, &KERBEROS, &mut 0, &mut text);
            self.take(text)
        };
        Err(Error { kind: ErrorKind::of(minor), message: String::from_utf8_lossy(&text).into_owned() })
    }

    /// Copies and releases a buffer, which must be empty or belong to the library.
    unsafe fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: The library has allocated this many bytes, and they are copied before they are released.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    pub fn import_name(&self, text: &str, kind: &'static Oid) -> Result<Owned, Error> {
        let (mut name, text) = (Owned::empty(self.gss_release_name), Buffer::of(text.as_bytes()));
        // SAFETY: The text outlives the call, and the library copies it.
        unsafe { self.call(|minor, _| (self.gss_import_name)(minor, &text, kind, &mut name.handle)) }?;
        Ok(name)
    }
}

type Release = unsafe extern "C" fn(*mut u32, *mut Handle) -> u32;

/// A name or a credential, with the function that releases it.
pub struct Owned {
    pub handle: Handle,
    release: Release,
}

impl Owned {
    pub fn empty(release: Release) -> Self {
        Self { handle: null_mut(), release }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The handle came from the library, which is never unloaded, and is released only here.
            unsafe { (self.release)(&mut 0, &mut self.handle) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_library_names_its_package() {
        let message = Library::open("liblockstep-missing.so").map(drop).unwrap_err().message;
        assert!(
            message.contains("liblockstep-missing.so") && message.contains("libgssapi-krb5-2"),
            "{message}"
        );
    }
}
