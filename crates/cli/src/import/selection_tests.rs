//! Tests which topics an imported link selects.

use settings::filters::Filters;

use super::import;

/// Returns those of `names` that the flow with these lines mirrors. Names are separated by spaces.
fn selected(lines: &str, names: &str) -> String {
    let flow =
        "clusters=up,down\nup.bootstrap.servers=u:1\ndown.bootstrap.servers=d:1\nup->down.enabled=true\n";
    let (document, _) = import(&format!("{flow}{}", lines.replace('\\', r"\\"))).unwrap();
    let link = &document.links[0];
    let filters = link.configs.get("auto.create.mirror.topics.filters");
    let filters = filters.map(|json| Filters::parse_topics(&json.to_string()).unwrap()).unwrap_or_default();
    let is_selected = |name: &&str| filters.includes(name) || link.mirrors.iter().any(|m| m.topic == *name);
    names.split(' ').filter(is_selected).collect::<Vec<_>>().join(" ")
}

#[test]
fn patterns_mean_what_they_mean_in_java() {
    for (lines, wanted, unwanted) in [
        (r"topics=\p{Lower}+\P{Alpha}", "ab1 a-", "ab A1"),
        (r"topics=[\p{Digit}_]+, \Qa.b\E", "1_2 a.b", "axb"),
        (r"topics=x[\w-.]+", "xa-b.c", "x"),
        ("topics=(eu, us)-log", "eu-log us-log", "eu"),
        ("topics=a, (?i)b, c", "a B C", "A"),
        ("topics=^(?!test|dev$).*$", "devices latest", "test1 dev"),
        ("topics=app-(?!old).*, web.*, log", "app-new web log", "app-old1 x"),
        ("topics=^((?!tmp).)*$", "tm", "a-tmp-b"),
        ("topics=.*(?<!-dlq)", "a-dlq-b", "a-dlq"),
        ("topics.exclude=(?!keep).*", "keep1", "other"),
        ("topics.exclude=", "a.replica", "__a .a mm2x.internal"),
        ("", "pumps.heartbeats downtown.a", "heartbeats up.heartbeats a.down.b"),
        ("replication.policy.separator=", "downtown", "upheartbeats"),
        ("replication.policy.separator=_", "down.a", "down_a x_checkpoints_internal"),
        ("target.cluster.alias=dr", "down.a", "dr.a"),
    ] {
        assert_eq!(selected(lines, &format!("{wanted} {unwanted}")), wanted, "{lines}");
    }
}

#[test]
fn long_lists_of_names_are_selected_within_the_limits_of_a_link() {
    for (count, start) in [(150, "shop."), (900, "shop-"), (5_000, "s"), (5_000, "warehouse.stock.level-")] {
        let names: Vec<String> = (0..count).map(|number| format!("{start}{number}")).collect();
        let lines = format!("topics={},more.*\ntopics.exclude={start}0", names.join(","));
        let found = selected(&lines, &format!("{} {start}{count} more1", names.join(" ")));
        assert!(found == names[1..].join(" ") + " more1", "{count} of {start}");
        assert_eq!(selected(&format!("topics={}", names.join("|")), &names[7]), names[7]);
    }
}
