//! The standard Prometheus `process_*` metrics.

use runtime::declared_metric::Metric;

use crate::metrics::table;

/// Returns the metrics that the system provides, with their values.
pub fn read() -> impl Iterator<Item = (Metric, f64)> {
    let process = metrics_process::collector::collect();
    let number = |value: Option<u64>| value.map(|value| value as f64);
    let all = [
        (table::CPU_SECONDS.metric, process.cpu_seconds_total),
        (table::RESIDENT_MEMORY.metric, number(process.resident_memory_bytes)),
        (table::START_TIME.metric, number(process.start_time_seconds)),
        (table::THREADS.metric, number(process.threads)),
        (table::VIRTUAL_MEMORY.metric, number(process.virtual_memory_bytes)),
        (table::OPEN_FDS.metric, number(process.open_fds)),
        // The library reports no limit as 0.
        (table::MAX_FDS.metric, number(process.max_fds.filter(|limit| *limit > 0))),
    ];
    all.into_iter().filter_map(|(metric, value)| Some((metric, value?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn reads_the_metrics_of_this_process() {
        let found = Vec::from_iter(read());
        assert_eq!(found.len(), 7);
        let value =
            |name: &str| found.iter().find(|(metric, _)| metric.name == name).map(|(_, value)| *value);
        assert!(value("process_resident_memory_bytes").is_some_and(|bytes| bytes > 1_000_000.0));
        assert!(value("process_open_fds").is_some_and(|open| open >= 3.0));
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
        let age = now.as_secs_f64() - value("process_start_time_seconds").expect("a start");
        assert!((-1.0..3_600.0).contains(&age), "{age} s old");
    }
}
