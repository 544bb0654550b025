//! The life of a mirror as people decide it, and what the product does of it by itself meanwhile.

use std::sync::Arc;

use catalog::{Action, Catalog, Command, MirrorKey, MirrorStatus, MirrorTopic};

use crate::asked::{self, Asked, BY_HAND, LinkName, MirrorName};

/// What nobody asks for, of a mirror that is to stop.
#[derive(Clone, Copy, Debug)]
pub enum Own {
    /// A partition failed while it caught up: it isn't to stop any more.
    IsOff,
    IsFenced,
    HasStopped,
}

/// How far a mirror is on its way to its end, as far as people decide it: from the fence on nobody does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    Runs,
    Paused,
    CatchesUp,
    Ends,
}

pub fn way(mirror: &MirrorTopic) -> Way {
    match mirror.status {
        MirrorStatus::Paused => Way::Paused,
        MirrorStatus::PendingStopped if !mirror.is_fenced() => Way::CatchesUp,
        MirrorStatus::PendingStopped | MirrorStatus::Stopped => Way::Ends,
        MirrorStatus::PendingMirror | MirrorStatus::Active | MirrorStatus::Failed => Way::Runs,
    }
}

/// Does that in a catalog that only holds what was asked for; false when it can't be.
pub fn step(catalog: &mut Catalog, key: &MirrorKey, own: Own) -> bool {
    let Some(mirror) = mirror_mut(catalog, key) else { return false };
    match (own, way(mirror)) {
        (Own::IsOff, Way::CatchesUp) => (mirror.status, mirror.stop) = (MirrorStatus::Active, None),
        (Own::IsFenced, Way::CatchesUp) | (Own::HasStopped, Way::CatchesUp | Way::Ends) => {
            let fenced = mirror.stop.as_mut().map(|stop| &mut stop.fenced_at_ms);
            fenced.into_iter().for_each(|at_ms| *at_ms = Some(0));
            if matches!(own, Own::HasStopped) {
                mirror.status = MirrorStatus::Stopped;
            }
        }
        _ => return false,
    }
    true
}

/// What the product may have made of a catalog by itself, least first: of this mirror, or else of all that were fenced.
pub fn meanwhile(catalog: &Catalog, mirror: Option<&MirrorName>) -> Vec<Catalog> {
    let mut there = catalog.clone();
    let Some(name) = mirror else {
        stop_fenced(&mut there);
        return vec![there];
    };
    make(&mut there, name);
    let after = |own| {
        let mut after = there.clone();
        step(&mut after, &name.key(), own).then_some(after)
    };
    let further = [Own::IsOff, Own::IsFenced, Own::HasStopped].into_iter().filter_map(after);
    [there.clone()].into_iter().chain(further).collect()
}

fn stop_fenced(catalog: &mut Catalog) {
    let links = catalog.links.values();
    let fenced =
        links.flat_map(|link| link.mirrors.values().filter(|m| m.is_fenced()).map(|m| link.key(&m.name)));
    for key in fenced.collect::<Vec<_>>() {
        step(catalog, &key, Own::HasStopped);
    }
}

/// Does of each mirror what it must have done by itself, to be as it was found.
pub fn follow(model: &mut Catalog, found: &Catalog) {
    let links: Vec<_> = model.links.values().cloned().collect();
    for link in links {
        let Some(there) = found.link_on(&link.destination, &link.name) else { continue };
        for (topic, _) in link.mirrors.iter().filter(|(_, mirror)| comes_back(mirror)) {
            if there.mirrors.get(topic).is_some_and(|found| found.producer.is_some()) {
                asked::set_up(model, link.key(topic));
            }
        }
        for (topic, _) in link.mirrors.iter().filter(|(_, mirror)| mirror.stop.is_some()) {
            let Some(found) = there.mirrors.get(topic) else { continue };
            let own = match way(found) {
                Way::Runs if found.status == MirrorStatus::Failed => Own::IsOff,
                Way::Ends if found.status == MirrorStatus::Stopped => Own::HasStopped,
                Way::Ends => Own::IsFenced,
                _ => continue,
            };
            step(model, &link.key(topic), own);
        }
    }
}

/// Makes the mirrors that links must have made by themselves, for the catalog to hold what was found.
pub fn make_found(model: &mut Catalog, found: &Catalog) {
    for link in found.links.values() {
        for topic in link.mirrors.keys() {
            make(model, &MirrorName { link: LinkName::of(link), topic: topic.to_string() });
        }
    }
}

/// If its link may have made it by itself: under its source's name, and never again once a person has ended it.
/// Or a reversal, which was asked for before.
pub fn make(model: &mut Catalog, name: &MirrorName) {
    reverse(model, |new| *new == name.key());
    let Some(link) = model.link_on(&name.link.destination, &name.link.name) else { return };
    let topic = name.topic.as_str();
    let may_be_new = link.makes_mirrors() && !link.mirrors.contains_key(topic);
    if may_be_new && !topic.contains(BY_HAND) && !model.has_forgotten(&link.id, topic) {
        let (mirror, source_topic) = (name.clone(), topic.to_owned());
        Asked::CreateMirror { mirror, source_topic }.apply(model, &[]);
    }
}

/// Ends the promotions that are to go on with one of these new mirrors, and goes on.
pub fn reverse(model: &mut Catalog, is_meant: impl Fn(&MirrorKey) -> bool) {
    let mirrors = model.links.values().flat_map(|link| link.mirrors.values());
    let reversals = mirrors.filter_map(|mirror| mirror.stop.as_ref()?.reversal.as_deref().cloned());
    for asked in reversals.filter(|asked| is_meant(&asked.mirror.mirror)).collect::<Vec<_>>() {
        step(model, &asked.stopped, Own::HasStopped);
        // Refused where it is there already.
        let _ = model.apply(Command { at_ms: 0, action: Action::FailBack(asked) });
    }
}

/// A source that is to be the mirror of its mirror, and isn't set up yet. When it is, the one that has stopped is gone,
/// unless the topic was adopted.
pub fn comes_back(mirror: &MirrorTopic) -> bool {
    (mirror.former.is_some() || mirror.adopted.is_some()) && mirror.producer.is_none()
}

/// Its set-up may have failed by now: then it is asked for again.
pub fn give_up(catalog: &mut Catalog, key: &MirrorKey) {
    if let Some(mirror) = mirror_mut(catalog, key).filter(|mirror| comes_back(mirror)) {
        mirror.status = MirrorStatus::Failed;
    }
}

fn mirror_mut<'a>(catalog: &'a mut Catalog, key: &MirrorKey) -> Option<&'a mut MirrorTopic> {
    let link = Arc::make_mut(catalog.links.get_mut(&key.link)?);
    link.mirrors.get_mut(&key.topic).map(Arc::make_mut)
}

#[cfg(test)]
pub mod tests {
    use std::collections::BTreeMap;

    use catalog::Link;

    use super::*;

    pub fn name() -> MirrorName {
        let link = LinkName { destination: "b".into(), name: "l".into() };
        MirrorName { link, topic: "orders".into() }
    }

    /// What a catalog must hold before anything can become of a mirror.
    pub fn founding() -> Vec<Asked> {
        let cluster = |name: &str| Asked::CreateCluster {
            name: name.into(),
            cluster_id: name.into(),
            configs: BTreeMap::new(),
        };
        let link = Asked::CreateLink { link: name().link, source: "a".into(), configs: BTreeMap::new() };
        let mirror = Asked::CreateMirror { mirror: name(), source_topic: "o".into() };
        vec![cluster("a"), cluster("b"), link, mirror]
    }

    pub fn after(asked: &[Asked]) -> Catalog {
        let mut catalog = Catalog::default();
        for asked in founding().iter().chain(asked) {
            assert!(asked.apply(&mut catalog, &[]), "{asked:?}");
        }
        catalog
    }

    pub fn key(catalog: &Catalog) -> MirrorKey {
        catalog.links.values().next().expect("a link").key(&"orders".into())
    }

    fn way_of(catalog: &Catalog) -> Option<Way> {
        name().find(catalog).map(|mirror| way(mirror))
    }

    /// Its promotion is found to have caught up.
    pub fn fence(catalog: &mut Catalog) {
        let mirror = key(catalog);
        let producer = name().find(catalog).and_then(|mirror| mirror.producer).expect("set up");
        let action = Action::FenceMirror { mirror, producer, asked_at_ms: 0 };
        catalog.apply(Command { at_ms: 1, action }).expect("taken");
    }

    #[test]
    fn a_mirror_goes_its_way_by_what_is_asked_for_and_by_itself() {
        let promote = Asked::PromoteMirror(name());
        assert_eq!(way_of(&after(&[])), Some(Way::Runs));
        let mut promoted = after(std::slice::from_ref(&promote));
        assert_eq!(way_of(&promoted), Some(Way::CatchesUp));
        let mut model = promoted.clone();
        fence(&mut promoted);
        follow(&mut model, &promoted);
        assert_eq!(way_of(&model), Some(Way::Ends));
        let failed_over = after(&[promote.clone(), Asked::FailOverMirror(name())]);
        assert_eq!(way_of(&failed_over), Some(Way::Ends));
        let gone = after(&[promote, Asked::DeleteMirror { mirror: name(), with_topic: false }]);
        assert_eq!(way_of(&gone), None, "it may have stopped before it was deleted");
    }

    #[test]
    fn a_link_makes_a_mirror_by_itself_once() {
        let mut model = after(&[]);
        let own = MirrorName { topic: "o".into(), ..name() };
        make(&mut model, &own);
        assert!(own.find(&model).is_none(), "it isn't told to");
        for (key, value) in [(Link::AUTO_CREATE_FILTERS_KEY, "all"), (Link::AUTO_CREATE_KEY, "true")] {
            let over: Vec<_> = model.links.values().map(|link| link.configs.clone()).collect();
            let asked = Asked::AlterLink { link: name().link, key: key.into(), value: value.into() };
            assert!(asked.apply(&mut model, &over));
        }
        let delete = Asked::DeleteMirror { mirror: own.clone(), with_topic: false };
        assert!(delete.apply(&mut model, &[]), "it may have been made meanwhile");
        make(&mut model, &own);
        assert!(own.find(&model).is_none() && !delete.apply(&mut model, &[]), "and isn't made again");
        let by_hand = MirrorName { topic: format!("p{BY_HAND}1"), ..name() };
        make(&mut model, &by_hand);
        assert!(by_hand.find(&model).is_none());
    }

    #[test]
    fn a_promotion_that_was_taken_is_not_off_without_a_failure() {
        let mut model = after(&[Asked::PromoteMirror(name())]);
        follow(&mut model, &after(&[]));
        assert_eq!(way_of(&model), Some(Way::CatchesUp));
        let mut failed = after(&[]);
        let key = key(&failed);
        mirror_mut(&mut failed, &key).expect("there").status = MirrorStatus::Failed;
        follow(&mut model, &failed);
        assert_eq!(way_of(&model), Some(Way::Runs));
    }

    /// The source of a mirror that was failed over is asked back, and isn't set up yet.
    pub fn brought_back() -> Catalog {
        let mut catalog = after(&[Asked::FailOverMirror(name())]);
        let key = key(&catalog);
        assert!(step(&mut catalog, &key, Own::HasStopped));
        let back = LinkName { destination: "a".into(), name: "back".into() };
        let link = Asked::CreateLink { link: back.clone(), source: "b".into(), configs: BTreeMap::new() };
        let bring = Asked::BringBack {
            stopped: name(),
            back,
            topic: "o".into(),
            way: catalog::fail_back::Way::Restore,
            is_paused: false,
        };
        assert!(!bring.apply(&mut catalog, &[]), "no link leads there");
        assert!(link.apply(&mut catalog, &[]) && bring.apply(&mut catalog, &[]));
        catalog
    }

    #[test]
    fn a_source_that_has_come_back_and_its_mirror_have_changed_places() {
        let mut model = brought_back();
        let mut found = model.clone();
        follow(&mut model, &found);
        assert_eq!(way_of(&model), Some(Way::Ends), "it isn't set up");
        let home = found.links.values().find_map(|link| Some(link.key(&link.mirrors.get("o")?.name)));
        let home = home.expect("it comes back");
        asked::set_up(&mut found, home.clone());
        follow(&mut model, &found);
        assert_eq!(way_of(&model), None);
        assert!(model.mirror(&home).is_some_and(|home| way(home) == Way::Runs));
    }
}
