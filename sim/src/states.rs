//! The table of `docs/mirror-states.md`: what becomes of a mirror in each status at each event.

use catalog::stop::{Stop, StopKind};
use catalog::{MirrorStatus, MirrorTopic};

const STATES: &str = include_str!("../../docs/mirror-states.md");

pub const REFUSED: &str = "refused";
pub const GONE: &str = "gone";
/// Rows that no status names alone.
pub const FENCED: &str = "PENDING_STOPPED, fenced";
pub const FAILED_OVER: &str = "PENDING_STOPPED, failed over";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell {
    pub status: &'static str,
    pub event: &'static str,
    pub written: &'static str,
}

impl Cell {
    /// The event is taken, and is of some effect.
    pub fn leads_on(&self) -> bool {
        !["–", "stale", REFUSED].contains(&self.written)
    }
}

/// Row by row.
pub fn cells() -> impl Iterator<Item = Cell> {
    let split = |row: &'static str| row.trim_matches('|').split('|').map(str::trim);
    let mut rows = STATES.lines().filter(|line| line.starts_with("| "));
    let head = rows.next().unwrap_or_default();
    rows.flat_map(move |row| {
        let status = split(row).next().unwrap_or_default();
        split(head).zip(split(row)).skip(1).map(move |(event, written)| Cell { status, event, written })
    })
}

pub fn written(status: &str, event: &str) -> Option<&'static str> {
    cells().find(|cell| cell.status == status && cell.event == event).map(|cell| cell.written)
}

/// In which a mirror stands.
pub fn row(mirror: &MirrorTopic) -> &'static str {
    match mirror.status {
        MirrorStatus::PendingStopped if mirror.is_fenced() => match &mirror.stop {
            Some(Stop { kind: StopKind::FailOver, .. }) => FAILED_OVER,
            _ => FENCED,
        },
        status => status.name(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_read() {
        assert_eq!(written("ACTIVE", "cancel"), Some(REFUSED));
        assert_eq!(written("PENDING_STOPPED", "cancel"), Some("ACTIVE"));
        assert_eq!(written(FENCED, "cancel"), Some(REFUSED));
        assert_eq!(written(FAILED_OVER, "abandon"), Some(GONE));
        assert_eq!(written("STOPPED", "fail over"), Some("–"));
    }
}
