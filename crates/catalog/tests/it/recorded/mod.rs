//! Checks this build against bytes that released builds produced. Each line of a `.txt` file is one value in
//! hexadecimal. Never regenerate an existing line with a newer build.

mod commands;
mod commands_20;
mod commands_21;
mod commands_22;
mod recovery;
mod snapshots;
mod values;
mod values_16;
mod values_17;
mod values_18;
mod values_19;
mod values_20;

use catalog::{CommandError, Outcome, codec};

fn parse_hex(line: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&line[at..at + 2], 16).expect("hexadecimal");
    (0..line.len()).step_by(2).map(byte).collect()
}

/// Reads the file at run time, so that a new line needs no build. Tests run in the crate's directory.
fn read_lines(file: &str) -> Vec<Vec<u8>> {
    let text = std::fs::read_to_string(format!("tests/it/recorded/{file}")).expect("a recorded file");
    text.lines().map(parse_hex).collect()
}

/// A failure prints the lines that a release must append.
#[test]
fn every_value_has_a_recorded_line() {
    let snapshots = snapshots::FORMATS.map(|format| codec::encode_catalog(&snapshots::value_of(format)));
    let files: [(&str, Vec<Vec<u8>>); 4] = [
        ("snapshots.txt", snapshots.collect()),
        ("commands_20.txt", commands_20::actions().iter().map(codec::encode).collect()),
        ("commands_21.txt", commands_21::actions().iter().map(codec::encode).collect()),
        ("commands_22.txt", commands_22::actions().iter().map(codec::encode).collect()),
    ];
    let mut missing = Vec::new();
    for (file, values) in files {
        for bytes in values.iter().skip(read_lines(file).len()) {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            missing.push(format!("append to {file}: {hex}"));
        }
    }
    assert!(missing.is_empty(), "some values are not recorded:\n{}", missing.join("\n"));
}

#[test]
fn encoding_of_every_command_result_is_unchanged() {
    let recorded: Vec<_> = include_str!("results.txt").lines().map(parse_hex).collect();
    assert_eq!(values::results().iter().map(codec::encode).collect::<Vec<_>>(), recorded);
    for (bytes, result) in recorded.iter().zip(values::results()) {
        assert_eq!(codec::decode::<Result<Outcome, CommandError>>(bytes).expect("readable"), result);
    }
}
