# No host has run this workflow yet. It only calls commands that also run by hand.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-latest
    # The image fixes the toolchain, so that a new lint cannot fail an unrelated change.
    container:
      image: rust:1.100-bookworm
      options: --init --shm-size=1g
    # GitHub's own runners allow 360 minutes. The nightly run has every test, and probably needs a runner without that limit.
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 90 }}
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the previous release.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: "25" }
      - uses: actions/setup-python@v6
      - run: rustup component add clippy rustfmt && git config --global --add safe.directory "$PWD"
      - if: github.event_name != 'schedule'
        run: .ci/run
      - if: github.event_name == 'schedule'
        run: cargo xtask setup --nightly && cargo xtask nightly --minutes 120
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          path: target/reports

  packages:
    if: github.ref_type == 'tag' || github.event_name == 'schedule'
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, page_bits: 12 }
          # Some ARM systems have pages of 64 KiB, and jemalloc must know the largest size when it is built.
          - { runner: ubuntu-24.04-arm, page_bits: 16 }
    runs-on: ${{ matrix.runner }}
    # The image's glibc decides on which systems the binary runs.
    container:
      image: rust:1.100-bookworm
      options: --init
    timeout-minutes: 90
    env:
      JEMALLOC_SYS_WITH_LG_PAGE: ${{ matrix.page_bits }}
    steps:
      - uses: actions/checkout@v7
      - run: apt-get update && apt-get install -y cmake
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: target/dist

  install:
    needs: packages
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # This is the oldest system that the manual names for the Debian package.
    container:
      image: ubuntu:22.04
      options: --init
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages-${{ runner.arch }}
      - run: apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y ./lockstep_*.deb
      - run: lockstep demo --for 10s
      - run: apt-get purge -y lockstep
