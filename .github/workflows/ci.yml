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
      image: rust:1.95-bookworm
      options: --init --shm-size=1g
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 90 }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build the released commits.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup component add clippy rustfmt && git config --global --add safe.directory "$PWD"
      - if: github.event_name != 'schedule'
        run: .ci/run
      - if: github.event_name == 'schedule'
        run: cargo xtask setup --nightly && cargo xtask nightly --minutes 120
      - if: github.ref_type == 'tag'
        run: cargo xtask dist
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          path: |
            target/dist
            target/reports
