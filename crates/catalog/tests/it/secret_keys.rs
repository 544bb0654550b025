//! Tests the rules that keep stored secrets readable.

use std::collections::BTreeMap;

use catalog::codec::{decode_catalog, encode_catalog};
use catalog::command::NewLink;
use catalog::*;

use crate::support::{apply, founded, new_link};

fn configs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn ciphertext(key: u64) -> String {
    format!("lockstep-encrypted:1:{key:016x}:0000000000000001:AAAA")
}

fn password(key: u64) -> BTreeMap<String, String> {
    configs(&[("sasl.password", ciphertext(key).as_str())])
}

fn update(expected: BTreeMap<String, String>, configs: BTreeMap<String, String>) -> Action {
    Action::UpdateCluster { name: "east".into(), expected, configs }
}

fn use_key(catalog: &mut Catalog, id: u64, generation: u64) -> Result<Outcome, CommandError> {
    apply(catalog, Action::UseSecretKey { id, generation })
}

#[test]
fn one_of_two_first_keys_wins_and_the_other_is_retired() {
    let mut catalog = founded(18, &[]);
    assert!(!catalog.retired_secret_keys()(11, 1), "it may still win");
    assert_eq!(use_key(&mut catalog, 10, 1), Ok(Outcome::Done));
    assert_eq!(use_key(&mut catalog, 10, 1), Ok(Outcome::Unchanged));
    assert!(matches!(use_key(&mut catalog, 11, 1), Err(CommandError::Stale(_))));
    assert!(matches!(use_key(&mut catalog, 12, 3), Err(CommandError::Stale(_))));
    let is_retired = catalog.retired_secret_keys();
    assert_eq!([is_retired(10, 1), is_retired(11, 1), is_retired(12, 2)], [false, true, false]);
    assert_eq!(decode_catalog(&encode_catalog(&catalog)).expect("readable"), catalog);
}

#[test]
fn a_former_key_is_retired_with_its_last_secret_and_never_returns() {
    let mut catalog = founded(18, &["east", "west"]);
    use_key(&mut catalog, 10, 1).expect("the first key");
    apply(&mut catalog, update(BTreeMap::new(), password(10))).expect("stored");
    apply(&mut catalog, Action::CreateLink(NewLink { configs: password(10), ..new_link() })).expect("stored");
    use_key(&mut catalog, 20, 2).expect("the second key");
    assert!(!catalog.retired_secret_keys()(10, 1));

    let mut more = password(10);
    more.insert("client.id".into(), "x".into());
    assert_eq!(apply(&mut catalog, update(password(10), more.clone())), Ok(Outcome::Done), "it is only kept");
    apply(&mut catalog, update(more, password(10))).expect("restored");

    let replace =
        |old, new| Action::ReplaceSecret { old: ciphertext(old).into(), new: ciphertext(new).into() };
    assert_eq!(apply(&mut catalog, replace(10, 20)), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, replace(10, 20)), Ok(Outcome::Unchanged));
    assert_eq!(catalog.stored_secrets().map(|value| value.key).collect::<Vec<_>>(), [20, 20]);
    assert!(catalog.retired_secret_keys()(10, 1));

    let create = Action::CreateCluster { name: "n".into(), cluster_id: "n".into(), configs: password(10) };
    for late in [update(password(20), password(10)), replace(20, 10), create] {
        assert!(matches!(apply(&mut catalog, late), Err(CommandError::Stale(_))));
    }
}
