//! Releases of a shop, which differ by everyday changes. Each has its own derived types.
//!
//! A release adds its fields at every depth: to the state, to a struct and to the values of a map within it, to a variant in a
//! list, to the arguments of a call and to a struct within those, and to the reply. It also adds a command, a query and a variant,
//! and has its own wording.
#![allow(clippy::disallowed_types, reason = "users keep hash tables in their states")]

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::internal::{Blueprint, Erased, read_reply};
use quorate_core::typed::{Feed, encode_checked};
use quorate_core::{Context, Model, Typed};
use serde::{Deserialize, Serialize};

use super::{State, Writes};

/// What a test needs of a release, without its types.
pub struct Release {
    pub blueprint: fn() -> Blueprint<Erased>,
    /// Encodes the payment with this id, and the call that only this release has.
    pub pay: fn(usize) -> Bytes,
    pub new_call: fn() -> Bytes,
    /// Encodes a query that only this release has. Every release has the query `()`, and both return the state.
    pub new_query: fn() -> Bytes,
    /// Returns the position that a reply gives its payment.
    pub position_in: fn(&[u8]) -> usize,
    /// Takes the reply to the query, checks that the state is the result of its payments alone, and returns their ids.
    pub payments_in: fn(&[u8]) -> Vec<usize>,
}

/// The tests of the releases look at the state through its query.
impl State for Erased {
    fn writes(&self) -> Writes {
        Writes::new()
    }
}

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)] $item)* };
}

macro_rules! release {
    ($level:literal, $wording:literal, $variant:ident, $(#[$on_struct:meta])? {
        $($(#[$on_field:meta])? $field:ident: $type:ty = $default:expr),*
    }) => {{
        types! {
            $(#[$on_struct])?
            struct Shop { users: BTreeMap<usize, User>, $($(#[$on_field])? $field: $type,)* till: Till, events: Vec<Event> }
            $(#[$on_struct])?
            struct Till { $($(#[$on_field])? $field: $type,)* cents: usize, last: Option<Box<Item>> }
            struct User { cents: usize, $($(#[$on_field])? $field: $type,)* }
            struct Item { article: usize, $($(#[$on_field])? $field: $type,)* gift: Option<String> }
            enum Event { $variant, Paid { id: usize, items: Vec<Item>, $($(#[$on_field])? $field: $type,)* } }
            enum Command { $variant, Pay { id: usize, items: Vec<Item>, $($(#[$on_field])? $field: $type,)* } }
            enum Question { $variant }
            enum Reply { Receipt { position: usize, text: String, $($(#[$on_field])? $field: $type,)* }, State(Box<Shop>) }
        }

        impl Default for Till {
            fn default() -> Self {
                Self { cents: 0, last: None, $($field: $default,)* }
            }
        }

        impl Default for Shop {
            fn default() -> Self {
                Self { users: BTreeMap::new(), till: Till::default(), events: Vec::new(), $($field: $default,)* }
            }
        }

        impl Model for Shop {
            type Command = Command;
            type Query = Option<Question>;
            type Reply = Reply;

            const LEVEL: u64 = $level;

            fn apply(&mut self, _: Context, command: Command) -> Reply {
                match command {
                    Command::Pay { id, items, $($field,)* } => {
                        self.users.entry(id % 4).or_insert_with(|| User { cents: 0, $($field: $default,)* }).cents += id;
                        self.till.cents += id;
                        self.till.last = items.last().cloned().map(Box::new);
                        self.events.push(Event::Paid { id, items, $($field,)* });
                    }
                    Command::$variant => self.events.push(Event::$variant),
                }
                Reply::Receipt { position: self.events.len() - 1, text: $wording.into(), $($field: $default,)* }
            }

            fn query(&self, _: Context, _: Option<Question>) -> Reply {
                Reply::State(self.clone().into())
            }
        }

        fn payment(id: usize) -> Command {
            let item = |article| Item { article, gift: (article == 1).then(String::new), $($field: $default,)* };
            Command::Pay { id, items: (0..id % 3).map(item).collect(), $($field: $default,)* }
        }

        Release {
            blueprint: Blueprint::erased::<Typed<Shop>>,
            pay: |id| encode_checked(&payment(id)).expect("it can be encoded"),
            new_call: || encode_checked(&Command::$variant).expect("it can be encoded"),
            new_query: || encode_checked(&Some(Question::$variant)).expect("it can be encoded"),
            position_in: |reply| match read_reply(reply) {
                Ok(Reply::Receipt { position, .. }) => position,
                other => panic!("refused: {other:?}"),
            },
            payments_in: |reply| {
                let Ok(Reply::State(state)) = read_reply(reply) else { panic!("refused: the state is unreadable") };
                let (mut expected, mut ids) = (Shop::default(), Vec::new());
                for event in &state.events {
                    let id = if let Event::Paid { id, .. } = event { Some(*id) } else { None };
                    expected.apply(Context::at(1, 1), id.map_or(Command::$variant, payment));
                    ids.extend(id);
                }
                assert_eq!(*state, expected, "a value has changed");
                ids
            },
        }
    }};
}

types! {
    #[derive(Default)]
    enum Mode { #[default] Open, Closed { since: u64 } }
    struct Limits { most: u16, patience: Duration, days: Vec<u8> }
    #[serde(tag = "kind")]
    enum Policy { Flat { fee: f64 }, Free }
}

impl Default for Limits {
    fn default() -> Self {
        Self { most: 100, patience: Duration::from_secs(5), days: vec![6, 5] }
    }
}

const fn three() -> i32 {
    3
}

const fn yes() -> bool {
    true
}

const fn flat_fee() -> Policy {
    Policy::Flat { fee: 0.5 }
}

fn euro() -> Option<String> {
    Some("EUR".into())
}

fn usual_rates() -> HashMap<String, HashSet<u8>> {
    (0..3).map(|it| (it.to_string(), (it..4).collect())).collect()
}

/// The first release, and those that may follow it or each other.
pub const RELEASES: [Release; 6] = [
    release!(0, "thnaks", Open, {}),
    release!(1, "thanks", Close, { note: Option<String> = None, #[serde(default)] feed: Feed<u64> = Feed::default() }),
    release!(1, "thanks!", Audit, {
        #[serde(default)] mode: Mode = Mode::Open,
        #[serde(default = "three")] retries: i32 = 3
    }),
    release!(1, "", Count, #[serde(default)] {
        #[serde(default)] limits: Limits = Limits::default(),
        #[serde(default = "yes")] is_active: bool = true
    }),
    release!(1, "thank you", Sweep, {
        #[serde(default = "euro")] currency: Option<String> = euro(),
        #[serde(default = "usual_rates")] rates: HashMap<String, HashSet<u8>> = usual_rates()
    }),
    release!(1, "thanks", Archive, {
        #[serde(default = "three")] retries: i32 = 3,
        #[serde(default = "flat_fee")] policy: Policy = flat_fee(),
        #[serde(default, skip_serializing_if = "Vec::is_empty")] tags: Vec<(u8, char)> = Vec::new()
    }),
];
