//! Tests of the encoding. The bytes that the released commits produced are checked in `tests/it/recorded`.

mod arbitrary;
mod formats;
mod round_trip;
