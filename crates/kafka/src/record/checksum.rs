//! Computes a batch's CRC-32C, and updates it after a change of the header without reading the records again.
//!
//! The combine functions of the CRC libraries could update it too, but they square matrices in each call.

pub use crc_fast::crc32_iscsi as crc32c;

/// The Castagnoli polynomial. In this reflected form, the highest bit is the coefficient of x⁰.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Entry `n` is the factor by which 2ⁿ more bytes shift a CRC.
const SHIFTS: [u32; usize::BITS as usize] = {
    let mut shifts = [1 << (31 - 8); usize::BITS as usize];
    let mut n = 1;
    while n < shifts.len() {
        shifts[n] = multiply(shifts[n - 1], shifts[n - 1]);
        n += 1;
    }
    shifts
};

/// Multiplies two polynomials modulo [`POLYNOMIAL`].
const fn multiply(mut one: u32, mut other: u32) -> u32 {
    let mut product = 0;
    while one != 0 {
        product ^= other * (one >> 31);
        one <<= 1;
        other = (other >> 1) ^ (POLYNOMIAL * (other & 1));
    }
    product
}

/// Returns the difference between the CRCs of two messages, given the `difference` between the CRCs of their equally
/// long beginnings, and the number of equal `bytes` that follow.
pub(super) fn shift(difference: u32, bytes: usize) -> u32 {
    let factors = SHIFTS.iter().enumerate().filter(|(n, _)| (bytes >> n) & 1 == 1);
    factors.fold(difference, |shifted, (_, factor)| multiply(shifted, *factor))
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn a_shift_equals_that_of_the_library(difference: u32, bytes in 0..1_usize << 28) {
            assert_eq!(super::shift(difference, bytes), crc32c::crc32c_combine(difference, 0, bytes));
        }
    }
}
