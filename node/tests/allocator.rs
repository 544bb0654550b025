//! Checks that the binary carries its allocator options, so that `cargo install` needs no build settings.

use std::process::Command;

/// With `confirm_conf`, jemalloc prints each source of options, followed by the options that it accepted from
/// that source. Only the global variable counts here, because the other sources depend on the environment.
#[test]
fn the_binary_sets_its_own_allocator_options() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lockstep"));
    let output = command.arg("--version").env("_RJEM_MALLOC_CONF", "confirm_conf:true").output().unwrap();
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{report}");
    let accepted: Vec<&str> = report
        .lines()
        .skip_while(|line| !line.contains("the global variable malloc_conf)"))
        .skip(1)
        .map_while(|line| line.strip_prefix("<jemalloc>: -- Set conf value: "))
        .collect();
    let expected = ["background_thread:true", "dirty_decay_ms:500", "muzzy_decay_ms:0", "narenas:4"];
    assert_eq!(accepted, expected, "{report}");
}

/// Cargo cannot override a single workspace lint, so this package has a copy of all of them.
#[test]
fn the_lints_differ_from_those_of_the_workspace_only_in_unsafe_code() {
    let package: toml::Table = include_str!("../Cargo.toml").parse().unwrap();
    let root: toml::Table = include_str!("../../Cargo.toml").parse().unwrap();
    let mut expected = root["workspace"]["lints"].clone();
    expected["rust"]["unsafe_code"] = "deny".into();
    assert_eq!(package["lints"], expected);
}
