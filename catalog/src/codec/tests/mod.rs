//! Tests of the encoding. The bytes that the released commit produced are checked in `tests/it/recorded`.

mod arbitrary;
mod formats;
mod round_trip;
