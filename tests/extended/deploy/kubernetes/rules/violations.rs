//! Each rule finds the mistakes that it is made for. Each mistake is one change to the correct manifests.

use super::{RULES, Rendered};
use serde_json::Value;
use std::collections::BTreeSet;

/// Below each rule are changes that break this rule and no other. A change has an object, a path and a new value.
/// `POD` stands for the path of the pod. The value `-` removes the field.
const CHANGES: &str = include_str!("violations.txt");

#[test]
fn each_change_breaks_exactly_one_rule() {
    let correct = Rendered::of("overlays/production");
    let (mut rule, mut tested) = ("", BTreeSet::new());
    for line in CHANGES.lines() {
        let Some(change) = line.strip_prefix("    ") else {
            rule = line;
            continue;
        };
        let mut broken = correct.clone();
        apply(change, &mut broken);
        let violated = RULES.iter().filter(|(_, rule)| !rule(&broken).is_empty());
        let violated: Vec<&str> = violated.map(|(name, _)| *name).collect();
        assert_eq!(violated, [rule], "{change}");
        tested.insert(rule);
    }
    let all: BTreeSet<&str> = RULES.iter().map(|(name, _)| *name).collect();
    assert_eq!(tested, all, "a rule has no change that breaks it");
}

fn apply(change: &str, rendered: &mut Rendered) {
    let mut words = change.splitn(3, ' ');
    let mut next = || {
        words
            .next()
            .expect("a change has an object, a path and a value")
    };
    let (object, path, value) = (next(), next(), next());
    let (kind, name) = object
        .split_once('/')
        .expect("an object has a kind and a name");
    let path = path.replace("POD", "/spec/template/spec");
    let (parent, last) = path.rsplit_once('/').expect("a path has a slash");
    let last = last.replace("~1", "/");
    let parent = rendered.get_mut(kind, name).pointer_mut(parent);
    let parent = parent.unwrap_or_else(|| panic!("the path does not exist: {change}"));
    let value = (value != "-").then(|| serde_json::from_str(value).expect(change));
    let before = match (parent, value) {
        (Value::Array(items), Some(value)) => {
            let index: usize = last.parse().expect("the index is a number");
            Some(std::mem::replace(&mut items[index], value))
        }
        (Value::Object(fields), Some(value)) => {
            // The field may be new.
            Some(fields.insert(last, value).unwrap_or_default())
        }
        (Value::Object(fields), None) => fields.remove(&last),
        (other, _) => panic!("cannot apply {change} to {other}"),
    };
    assert!(before.is_some(), "the field does not exist: {change}");
}
