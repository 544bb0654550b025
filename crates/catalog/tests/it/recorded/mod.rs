//! Checks this build against bytes that released builds produced. Each line of a `.txt` file is one value in
//! hexadecimal. Never regenerate an existing line with a newer build.

mod commands;
mod snapshots;
mod values;
mod values_16;
mod values_17;

use catalog::{CommandError, Outcome, codec};

fn parse_hex(line: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&line[at..at + 2], 16).expect("hexadecimal");
    (0..line.len()).step_by(2).map(byte).collect()
}

#[test]
fn encoding_of_every_command_result_is_unchanged() {
    let recorded: Vec<_> = include_str!("results.txt").lines().map(parse_hex).collect();
    assert_eq!(values::results().iter().map(codec::encode).collect::<Vec<_>>(), recorded);
    for (bytes, result) in recorded.iter().zip(values::results()) {
        assert_eq!(codec::decode::<Result<Outcome, CommandError>>(bytes).expect("readable"), result);
    }
}

/// The `zstd` program compressed this record's snapshot. `snapshots` pins the layouts that a snapshot can have.
#[test]
fn a_recovery_record_of_version_1_stays_readable() {
    let bytes = parse_hex(include_str!("recovery.txt").trim());
    let record = catalog::recovery::LinkRecord::decode(&bytes).expect("readable");
    let producer = catalog::ProducerIdentity { producer_id: 5, producer_epoch: 1 };
    assert_eq!(record.link().mirrors["t"].producer, Some(producer));
    assert_eq!(Vec::from_iter(record.acls().map(|acl| &*acl.principal)), ["User:a"]);
    assert_eq!(record.encode().expect("valid")[..9], bytes[..9]);
}
