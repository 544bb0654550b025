use std::collections::BTreeSet;

use super::*;

fn disk(seed: u64) -> Disk {
    Disk::new(SeededRng::new(seed, "test"))
}

/// Two sectors are synced, then eight written.
fn write(disk_handle: &DiskHandle) -> Result<(), redb::BackendError> {
    disk_handle.set_len(8 * SECTOR_BYTES as u64)?;
    disk_handle.write(0, &[1; 2 * SECTOR_BYTES])?;
    disk_handle.sync_data()?;
    disk_handle.write(0, &[2; 8 * SECTOR_BYTES])
}

fn sectors(disk: &Disk) -> Vec<u8> {
    let mut bytes = vec![0; 8 * SECTOR_BYTES];
    disk.handle().read(0, &mut bytes).unwrap();
    bytes.iter().step_by(SECTOR_BYTES).copied().collect()
}

#[test]
fn power_cut_keeps_synced_data_and_some_unsynced_sectors() {
    let mut seen = BTreeSet::new();
    for seed in 0..50 {
        let disk = disk(seed);
        let disk_handle = disk.handle();
        write(&disk_handle).unwrap();
        disk.crash(Crash::PowerCut);
        let found = sectors(&disk);
        assert!(found[..2].iter().all(|byte| *byte > 0), "synced: {found:?}");
        assert!(
            disk_handle.has_crashed() && disk_handle.write(0, &[3]).is_err(),
            "the handle's process has crashed"
        );
        seen.insert(found);
    }
    assert!(seen.len() > 30, "only {} different disk images", seen.len());
}

#[test]
fn kill_keeps_unsynced_data_until_a_power_cut() {
    let disk = disk(1);
    let disk_handle = disk.handle();
    write(&disk_handle).unwrap();
    disk.crash(Crash::Kill);
    assert!(disk_handle.sync_data().is_err());
    assert_eq!(sectors(&disk), [2; 8]);
    disk.crash(Crash::PowerCut);
    assert_ne!(sectors(&disk), [2; 8]);
}

#[test]
fn damage_changes_data_and_survives_a_crash() {
    for damage in [Damage::Bits(1), Damage::Zeroed(1), Damage::Misplaced(8)] {
        let disk = disk(1);
        let disk_handle = disk.handle();
        let written: Vec<u8> = (0..4 * PAGE_BYTES).map(|at| 1 + (at / PAGE_BYTES) as u8).collect();
        disk_handle.set_len(written.len() as u64).unwrap();
        disk_handle.write(0, &written).unwrap();
        disk_handle.sync_data().unwrap();
        disk.damage(damage);
        let image = |disk: &Disk| {
            let mut bytes = vec![0; written.len()];
            disk.handle().read(0, &mut bytes).unwrap();
            bytes
        };
        let damaged = image(&disk);
        assert_ne!(damaged, written, "{damage:?}");
        disk.crash(Crash::PowerCut);
        assert_eq!(image(&disk), damaged, "{damage:?}");
        assert!(disk.is_damaged());
        disk.replace();
        assert!(!disk.is_damaged());
    }
}

#[test]
fn scheduled_crash_prevents_its_write() {
    let disk = disk(1);
    disk.schedule_crash(Crash::Kill, 3);
    let disk_handle = disk.handle();
    assert!(write(&disk_handle).is_err());
    assert!(disk.take_crash_fired() && !disk.take_crash_fired() && disk_handle.has_crashed());
    assert_eq!(sectors(&disk), [1, 1, 0, 0, 0, 0, 0, 0]);
}
