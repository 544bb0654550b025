//! Generates the faults of busy or broken brokers: any error code for any request type, and quota throttling.
//! These faults use their own random stream, so they do not change the other faults of a seed.

use std::time::Duration;

use kafka::ErrorCode;
use kafka_protocol::messages::ApiKey;

use crate::env::clusters::Side;
use crate::env::rng::SeededRng;
use crate::faults::interceptor::{APIS, RequestFault, TASK_APIS};
use crate::faults::plan::{FaultKind, ScheduledFault};

/// The percentage of seeds with these faults.
const PERCENT: u64 = 50;
const ANOTHER_CLUSTER_PERCENT: u64 = 10;
const FAULTS_MAX: u64 = 6;
const LASTS_MS: std::ops::RangeInclusive<u64> = 50..=12_000;
/// The percentage of error responses that use a code from `NON_RETRIABLE`. A uniform choice would pick these
/// codes too rarely.
const NON_RETRIABLE_PERCENT: u64 = 15;
const NON_RETRIABLE: [i16; 10] = [17, 37, 40, 42, 43, 44, 47, 76, 87, 90];
/// A broker throttles for up to `quota.window.num` seconds (11). Five requests may queue on a connection, and the last
/// must still arrive within the time that Lockstep assumes.
const THROTTLED_MS: std::ops::RangeInclusive<u64> = 20..=2_200;

pub fn random_faults(rng: &mut SeededRng, busy: Duration) -> Vec<ScheduledFault> {
    if !rng.percent(PERCENT) {
        return Vec::new();
    }
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let codes: Vec<i16> = ErrorCode::every().map(|code| code.0).collect();
    let fault = |rng: &mut SeededRng| {
        let at = Duration::from_millis(rng.between(1..=last_ms));
        let request_fault = if rng.percent(30) {
            RequestFault::Throttle(Duration::from_millis(rng.between(THROTTLED_MS)))
        } else {
            let lasts = rng.percent(NON_RETRIABLE_PERCENT);
            RequestFault::Reject(*rng.pick(if lasts { &NON_RETRIABLE } else { &codes }))
        };
        let kind = FaultKind::Requests {
            side: if rng.percent(60) { Side::Destination } else { Side::Source },
            api: if rng.percent(30) { ApiKey::Produce } else { *rng.pick(&APIS) },
            request_fault,
            percent: *rng.pick(&[5, 20, 50, 100]),
            lasts: Duration::from_millis(rng.between(LASTS_MS)),
        };
        ScheduledFault { at, kind }
    };
    (0..rng.between(1..=FAULTS_MAX)).map(|_| fault(rng)).collect()
}

/// Generates faults for the requests of link tasks and mirror setup.
pub fn random_task_faults(rng: &mut SeededRng, busy: Duration) -> Vec<ScheduledFault> {
    if !rng.percent(PERCENT) {
        return Vec::new();
    }
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let codes: Vec<i16> = ErrorCode::every().map(|code| code.0).collect();
    let fault = |rng: &mut SeededRng| {
        let at = Duration::from_millis(rng.between(1..=last_ms));
        let late = Duration::from_millis(rng.between(LASTS_MS));
        let request_fault = match rng.between(0..=9) {
            0 => RequestFault::Drop,
            1 => RequestFault::LoseResponse,
            2 => RequestFault::DelayAfterDisconnect(late),
            _ => RequestFault::Reject(*rng.pick(&codes)),
        };
        let kind = FaultKind::Requests {
            side: if rng.percent(60) { Side::Destination } else { Side::Source },
            api: *rng.pick(&TASK_APIS),
            request_fault,
            percent: *rng.pick(&[20, 50, 100]),
            lasts: Duration::from_millis(rng.between(LASTS_MS)),
        };
        ScheduledFault { at, kind }
    };
    (0..rng.between(1..=FAULTS_MAX)).map(|_| fault(rng)).collect()
}

pub fn random_cluster_id_fault(rng: &mut SeededRng, busy: Duration) -> Option<ScheduledFault> {
    rng.percent(ANOTHER_CLUSTER_PERCENT).then(|| {
        let (side, lasts) = (*rng.pick(&Side::BOTH), Duration::from_millis(rng.between(LASTS_MS)));
        ScheduledFault {
            at: busy * rng.between(10..=90) as u32 / 100,
            kind: FaultKind::WrongClusterId { side, lasts },
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_cover_every_error_code_and_request_type() {
        let mut rng = SeededRng::new(1, "test");
        let faults = (0..2_000).flat_map(|_| random_faults(&mut rng, Duration::from_secs(30)));
        let (mut codes, mut apis, mut throttled) = ([0; 138], [0; APIS.len()], 0);
        for fault in faults {
            let FaultKind::Requests { api, request_fault, .. } = fault.kind else { panic!("{fault}") };
            apis[APIS.iter().position(|of| *of == api).expect("the request type is listed")] += 1;
            match request_fault {
                RequestFault::Reject(code) => {
                    codes[usize::try_from(code + 1).expect("no error code is below -1")] += 1
                }
                _ => throttled += 1,
            }
        }
        assert!(apis.iter().all(|count| *count > 0) && throttled > 0, "{apis:?}, {throttled}");
        let missing: Vec<usize> = (0..138).filter(|at| codes[*at] == 0).collect();
        assert_eq!(missing, [1], "every code except 0 must be injected");
    }
}
