use super::*;
use proptest::prelude::*;

pub(crate) fn batch(base_offset: i64, count: i32, attributes: i16, payload: &[u8]) -> Vec<u8> {
    let mut b = Vec::new();
    b.extend_from_slice(&base_offset.to_be_bytes());
    b.extend_from_slice(&((HEADER_BYTES - LENGTH_OVERHEAD + payload.len()) as i32).to_be_bytes());
    b.extend_from_slice(&3i32.to_be_bytes());
    b.push(2);
    b.extend_from_slice(&[0; 4]);
    b.extend_from_slice(&attributes.to_be_bytes());
    b.extend_from_slice(&(count - 1).to_be_bytes());
    b.extend_from_slice(&1_700_000_000_000i64.to_be_bytes());
    b.extend_from_slice(&1_700_000_000_009i64.to_be_bytes());
    b.extend_from_slice(&(-1i64).to_be_bytes());
    b.extend_from_slice(&(-1i16).to_be_bytes());
    b.extend_from_slice(&(-1i32).to_be_bytes());
    b.extend_from_slice(&count.to_be_bytes());
    b.extend_from_slice(payload);
    update_crc(&mut b);
    b
}

pub(crate) fn update_crc(batch: &mut [u8]) {
    let crc = crc32c::crc32c(&batch[CRC_START..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

proptest! {
    /// DP-3: only the identity fields change, and the new CRC is right.
    #[test]
    fn rewriting_the_header_changes_only_the_identity_fields(
        size in prop_oneof![0usize..2_000, 2_000usize..50_000],
        fill in any::<u8>(),
        base_offset in 0i64..i64::MAX / 2,
        count in 1i32..10_000,
        codec in 0i16..5,
        (producer_id, producer_epoch, sequence) in (any::<i64>(), any::<i16>(), any::<i32>()),
    ) {
        let payload: Vec<u8> = (0..size).map(|i| fill.wrapping_add((i % 251) as u8)).collect();
        let bytes = Bytes::from(batch(base_offset, count, codec, &payload));
        let raw = containing(&bytes, base_offset).expect("a whole batch");
        let out = raw.rewrite_header(producer_id, producer_epoch, sequence);
        let wire = [out.head.clone(), out.payload.clone()].concat();
        let mut expected = bytes.to_vec();
        expected[0..8].copy_from_slice(&0i64.to_be_bytes());
        expected[12..16].copy_from_slice(&(-1i32).to_be_bytes());
        expected[43..51].copy_from_slice(&producer_id.to_be_bytes());
        expected[51..53].copy_from_slice(&producer_epoch.to_be_bytes());
        expected[53..57].copy_from_slice(&sequence.to_be_bytes());
        update_crc(&mut expected);
        prop_assert_eq!(wire, expected);
    }
}
