//! What a case is made of, and how cases are generated.

use lock_tests::conflicts::{SETTINGS, allows};
use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::LazyLock;

/// A case has one value for each choice. The first value of a choice is the simplest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Kind,
    Store,
    /// One more argument from the table of arguments.
    Setting,
    Nodes,
    Database,
    Around,
    /// The body does its work in a transaction of this kind.
    Inside,
    Body,
    /// The clock of the replica that makes the first call.
    Clock,
    /// It happens before the first call, and lasts while that runs.
    Earlier,
    /// It happens at the moment, and then the neighbour is called on another replica.
    Event,
    Neighbour,
    Moment,
    /// So many days pass before the retry.
    Days,
    /// It happens before the retry, and lasts while that runs.
    Later,
}

const STATES: &str = "nothing, redis is away, redis is empty, the database is away, the database is read-only, the table is locked, an operator asks";
/// The first call has a short `ttl` for this event.
pub(super) const LONG_OUTAGE: &str = "redis is away for longer than ttl";
const ENDS: &str =
    "the caller is dropped, the process ends, the enclosing lock is lost, a shutdown begins";

static CHOICES: LazyLock<Vec<(Choice, Vec<String>)>> = LazyLock::new(|| {
    use Choice::*;
    let kinds = "plain, keys, permits, every, cron, tick, remember, remember + keys, remember + keys + once_per, remember + keys + once_per + borrowed";
    let stores = "redis, database, transaction, repeatable_read, serializable, redis = optional, redis = unused";
    let is_new = |name: &&str| ![kinds, stores].join(", ").split(", ").any(|it| it == *name);
    let settings: Vec<_> = SETTINGS.into_iter().filter(is_new).collect();
    let steps: Vec<_> = (1..=14).map(|step| format!("statement {step}")).collect();
    let choices = [
        (Kind, kinds.to_owned()),
        (Store, stores.into()),
        (Setting, format!("none, default ttl, {}", settings.join(", "))),
        (Nodes, "shared, separate".into()),
        (Database, "postgres, sqlite".into()),
        (Around, "nothing, lock, job, failing job, leader, transaction, transaction + permit, repeat, repeat + second job".into()),
        (Inside, "nothing, transaction, serializable, redis = optional".into()),
        (Body, "ok, err, panic, slow, point, point + err, point + take back + err, cancel, cancel + err, rejected commit, decline, cancel + decline".into()),
        (Clock, "right, ahead".into()),
        (Earlier, STATES.into()),
        (Event, format!("{STATES}, {ENDS}, {LONG_OUTAGE}")),
        (Neighbour, "none, same key, other key, before a rollout".into()),
        (Moment, format!("before, first step, middle, last step, after the commit, {}", steps.join(", "))),
        (Days, "0, 1, 9, 40, 300".into()),
        (Later, STATES.into()),
    ];
    let values = |list: String| list.split(", ").map(str::to_owned).collect();
    choices.map(|(choice, list)| (choice, values(list))).into()
});

const COUNT: usize = Choice::Later as usize + 1;

/// For each choice and word, the indexes of the values that have the word. Planning the cases makes millions of these lookups.
static WORDS: LazyLock<[BTreeMap<&str, Vec<usize>>; COUNT]> = LazyLock::new(|| {
    std::array::from_fn(|choice| {
        let mut words = BTreeMap::<_, Vec<_>>::new();
        for (index, value) in CHOICES[choice].1.iter().enumerate() {
            for word in value.split(" + ") {
                words.entry(word).or_default().push(index);
            }
        }
        words
    })
});

/// The combinations of kind, store and setting that `lock-runtime/src/attribute.md` accepts.
static ACCEPTED: LazyLock<HashSet<[usize; 3]>> = LazyLock::new(|| {
    let all = |choice: Choice| 0..CHOICES[choice as usize].1.len();
    let mut accepted = HashSet::new();
    for kind in all(Choice::Kind) {
        for store in all(Choice::Store) {
            let is_accepted = |setting: &usize| {
                let mut case = Case::default();
                case.0[..3].copy_from_slice(&[kind, store, *setting]);
                allows(&case.arguments())
            };
            let settings = all(Choice::Setting).filter(is_accepted);
            accepted.extend(settings.map(|setting| [kind, store, setting]));
        }
    }
    accepted
});

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Case([usize; COUNT]);

impl Case {
    pub(super) fn get(&self, choice: Choice) -> &'static str {
        &CHOICES[choice as usize].1[self.0[choice as usize]]
    }

    /// Whether its value is this word, or has it between plus signs.
    pub(super) fn has(&self, choice: Choice, word: &str) -> bool {
        let Some(values) = WORDS[choice as usize].get(word) else {
            panic!("{choice:?} is never {word}");
        };
        values.contains(&self.0[choice as usize])
    }

    pub(super) fn is_simplest(&self, choice: Choice) -> bool {
        self.0[choice as usize] == 0
    }

    pub(super) fn days(&self) -> u32 {
        self.get(Choice::Days).parse().unwrap()
    }

    pub(super) fn has_ticks(&self) -> bool {
        self.has(Choice::Kind, "cron") || self.has(Choice::Kind, "tick")
    }

    /// Whether its work is done after one success.
    pub(super) fn runs_once(&self) -> bool {
        self.has_ticks() || self.has(Choice::Kind, "every") || self.has(Choice::Kind, "remember")
    }

    /// The store that the function had one rollout earlier.
    pub(super) fn earlier_store(&self) -> &'static str {
        match self.get(Choice::Store) {
            "redis = optional" => "transaction",
            "redis = unused" => "redis = optional",
            store
                if self.has(Choice::Kind, "keys")
                    || self.has(Choice::Setting, "release = background") =>
            {
                store
            }
            "redis" | "database" => "redis",
            _ if self.has(Choice::Kind, "remember") => "database",
            _ => "redis",
        }
    }

    fn arguments(&self) -> Vec<&'static str> {
        let mut arguments = vec!["lease", self.get(Choice::Setting)];
        arguments.extend(self.get(Choice::Kind).split(" + "));
        if self.has(Choice::Kind, "remember") {
            arguments.push("request");
        }
        arguments.extend(match self.get(Choice::Store) {
            "redis" => &[][..],
            "database" => &["database"],
            "transaction" => &["database", "transaction"],
            "redis = optional" | "redis = unused" => {
                &["database", "transaction", "redis = optional"]
            }
            _ => &["database", "transaction", "isolation"],
        });
        arguments
    }

    /// Whether it can be built, and each of its values has an effect.
    fn is_possible(&self) -> bool {
        use Choice::*;
        if !ACCEPTED.contains(&self.0[..3]) {
            return false;
        }
        let has_transaction = is_transaction(self.get(Store));
        let has_connection = has_transaction || !self.is_simplest(Inside);
        let needs = [
            (
                !self.is_simplest(Inside),
                !has_transaction && !self.has(Around, "transaction"),
            ),
            (self.has(Body, "cancel"), has_connection),
            (self.has(Body, "rejected commit"), has_connection),
            (
                self.has(Event, LONG_OUTAGE),
                self.has(Nodes, "shared") && !self.has(Setting, "default ttl"),
            ),
            (self.has(Body, "point"), self.has(Kind, "remember")),
            (self.has(Body, "decline"), self.has(Kind, "once_per")),
            (
                self.has(Store, "redis = unused"),
                self.has(Kind, "once_per"),
            ),
            (
                self.has(Kind, "once_per"),
                self.is_simplest(Setting) && !self.has(Body, "point"),
            ),
            (
                self.has(Around, "repeat"),
                self.has(Kind, "cron") || self.has(Kind, "every"),
            ),
            (self.has(Clock, "ahead"), self.has_ticks()),
            (self.has(Nodes, "separate"), !self.is_simplest(Store)),
            (
                self.get(Moment).starts_with("statement"),
                has_connection || !self.is_simplest(Store),
            ),
            (
                self.has(Event, "the enclosing lock is lost"),
                !self.is_simplest(Around) && !self.has(Around, "repeat"),
            ),
        ];
        needs.iter().all(|(has, needed)| !has || *needed)
    }

    /// The cases that differ in one choice, and have its simplest value.
    pub(super) fn simpler(self) -> impl Iterator<Item = Self> {
        let simpler = (0..COUNT).rev().map(move |choice| {
            let mut case = self;
            case.0[choice] = 0;
            case
        });
        simpler.filter(move |case| *case != self && case.is_possible())
    }

    /// Its value for each choice.
    pub(super) fn values(self) -> impl Iterator<Item = Value> + Clone {
        self.0.into_iter().enumerate()
    }

    /// Reads what `Display` has written.
    pub(super) fn parse(text: &str) -> Self {
        let mut case = Self::default();
        for part in text.split("; ") {
            let (name, value) = part.split_once(": ").expect("`Choice: value`");
            let is_named = |(choice, _): &&(Choice, _)| format!("{choice:?}") == name;
            let (choice, values) = CHOICES.iter().find(is_named).expect(name);
            case.0[*choice as usize] = values.iter().position(|it| it == value).expect(value);
        }
        case
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let choices = CHOICES.iter().map(|(choice, _)| *choice);
        let shown = choices.filter(|choice| *choice == Choice::Kind || !self.is_simplest(*choice));
        let parts: Vec<_> = shown
            .map(|it| format!("{it:?}: {}", self.get(it)))
            .collect();
        f.write_str(&parts.join("; "))
    }
}

pub(super) fn is_transaction(store: &str) -> bool {
    !matches!(store, "redis" | "database")
}

/// Whether the store keeps its rows locked, and so runs without Redis.
pub(super) fn locks_rows(store: &str) -> bool {
    matches!(store, "redis = optional" | "redis = unused")
}

/// The index of a choice, and that of its value.
pub(super) type Value = (usize, usize);

pub(super) fn all_values() -> impl Iterator<Item = Value> + Clone {
    (0..COUNT).flat_map(|choice| (0..CHOICES[choice].1.len()).map(move |value| (choice, value)))
}

/// A case with these values. Each other choice often has its simplest value, because most faults need a call that gets far.
pub(super) fn draw(
    random: &mut fastrand::Rng,
    given: &[Value],
    is_wanted: impl Fn(&Case) -> bool,
) -> Option<Case> {
    let mut any = || {
        let mut case = Case(std::array::from_fn(|index| {
            let (choice, values) = &CHOICES[index];
            match choice {
                Choice::Kind | Choice::Store => random.usize(..values.len()),
                // Half of the moments are not at a statement.
                Choice::Moment if random.bool() => random.usize(..5),
                Choice::Moment | Choice::Neighbour | Choice::Database => {
                    random.usize(..values.len())
                }
                _ if random.bool() => 0,
                _ => random.usize(..values.len()),
            }
        }));
        for (choice, value) in given {
            case.0[*choice] = *value;
        }
        case
    };
    (0..2000)
        .map(|_| any())
        .find(|case| case.is_possible() && is_wanted(case))
}

/// Cases whose work must happen once. They have the most rules.
pub(super) fn drawn(seed: u64, count: usize) -> Vec<Case> {
    let mut random = fastrand::Rng::with_seed(seed);
    let cases = std::iter::from_fn(|| draw(&mut random, &[], Case::runs_once));
    cases.take(count).collect()
}
