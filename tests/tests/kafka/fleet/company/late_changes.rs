//! A fixed script of the changes around failovers that few seeds combine.

use tests::support::scenario::Scenario;

use super::names::{GROUPS, Name, ORDERS};
use super::play_steps;
use super::script::{Authorizer, Generator, Outage, Past, Role, Step};

const READS_ALL: Name = "ALLOW User:analyst READ TOPIC LITERAL *";
const READS_SHOP: Name = "ALLOW User:intern READ TOPIC PREFIXED shop.";

#[test]
fn topics_groups_and_grants_change_around_two_failovers() {
    Scenario::share("company", |scenario| {
        let past = Past {
            brokers: 1,
            authorizers: [Authorizer::Closed; 2],
            wants_consistent_cuts: false,
            has_high_offsets: false,
            topics: vec!["jobs", "shop.refunds", "pay.outbox"],
            grants: vec![READS_ALL, READS_SHOP],
            ..Generator::new(scenario.seed()).past
        };
        let create = |topic| Step::Create { topic, partitions: 1, is_empty: false };
        let steps = [
            // The failover leaves behind a successor, a new topic, records and a revocation.
            create("jobs"),
            Step::StallBroker { role: Role::Standby, seconds: 10 },
            Step::Work,
            Step::Pause,
            create("shop.carts-table"),
            Step::ToggleGrant(READS_SHOP),
            Step::Work,
            Step::Failover(Outage::None),
            Step::Delete("shop.refunds"),
            Step::Failback { exports: true },
            Step::Check,
            create("jobs"),
            create("shop.carts-table"),
            create("shop.refunds"),
            Step::ToggleGrant(READS_ALL),
            Step::DeleteGroup(GROUPS[0]),
            Step::Consume { group: GROUPS[0], topic: ORDERS },
            Step::Check,
            Step::Failover(Outage::Freeze),
            // West has no record of this topic that was not mirrored.
            Step::Delete("jobs"),
            Step::Failback { exports: false },
            Step::ToggleGrant(READS_ALL),
            Step::Delete("pay.outbox"),
            Step::Drill { exports: true },
            create("jobs"),
            create("pay.outbox"),
            Step::Check,
        ];
        play_steps(scenario, past, &steps)
    });
}
