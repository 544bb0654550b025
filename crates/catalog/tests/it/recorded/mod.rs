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
