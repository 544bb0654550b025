//! The schema of the topics in a Produce response. A connection skips them to find the throttle time.

use crate::net::bounds_check::Field::{self, Array, I16, I32, I64, Since, Str, Tags};
use crate::net::bounds_check::{self, Version};

pub(crate) const TOPIC: &[Field] = &[Str, Array(PARTITION), Tags];
const PARTITION: &[Field] =
    &[I32, I16, I64, I64, Since(5, &[I64]), Since(8, &[Array(&[I32, Str, Tags]), Str]), Tags];

/// Returns the throttle time field of a version 9 response. `body` begins with the tagged fields of the header.
pub(crate) fn flexible_throttle_field(body: &[u8]) -> Option<&[u8; 4]> {
    let version = Version { number: 9, is_flexible: true };
    body.get(bounds_check::prefix_bytes(body, &[Tags, Array(TOPIC)], version).ok()?..)?.first_chunk()
}
