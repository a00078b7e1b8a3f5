//! Runs each row of the table in `library/releases.md`: a build with that change joins a cluster of the first build, leads it,
//! goes back, and is then rolled out to all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::raft::NodeId;
use quorate_tokio::{CallError, Context, Feed, Keyed, Model, Node, Typed, calls, memory, spawn};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::store::config;

/// The nodes compare their states several times within this simulated time.
const A_WHILE: Duration = Duration::from_secs(5);

/// A build of the shop, which can pay 150 cents under a key, as the first build does.
trait Build: Model + Sync {
    async fn pay_under(node: &Node<Self>, key: &str) -> Result<u64, CallError>;
}

/// Defines a build by what it adds to the first build. `$pay` makes an ordinary payment, with these further arguments.
macro_rules! build {
    ($name:ident, level $level:tt, state { $($state:tt)* }, user { $($user:tt)* }, receipt { $($receipt:tt)* },
        method { $($method:tt)* }, $pay:ident($($argument:expr),*), { $($calls:tt)* }) => {
        #[allow(dead_code, reason = "no build uses all that it has")]
        mod $name {
            use super::*;

            #[derive(Default, Clone, Serialize, Deserialize)]
            pub struct Shop { pub users: BTreeMap<u8, User>, $($state)* }
            #[derive(Default, Clone, Serialize, Deserialize)]
            pub struct User { pub cents: u64, $($user)* }
            #[derive(Debug, Default, Clone, Serialize, Deserialize)]
            pub struct Receipt { pub total: u64, pub text: String, $($receipt)* }
            #[derive(Debug, Clone, Serialize, Deserialize)]
            pub enum Method { Cash, $($method)* }

            impl Shop {
                #[allow(clippy::needless_update, reason = "some builds have further fields")]
                fn book(&mut self, cents: u64, text: &str) -> Receipt {
                    let user = self.users.entry(1).or_default();
                    user.cents += cents;
                    Receipt { total: user.cents, text: text.into(), ..Receipt::default() }
                }
            }

            #[calls(level = $level)]
            impl Shop { $($calls)* }

            impl Build for Shop {
                async fn pay_under(node: &Node<Self>, key: &str) -> Result<u64, CallError> {
                    Ok(Keyed::new(node, key).$pay(150, Method::Cash, $($argument),*).await?.total)
                }
            }
        }
    };
}

build!(first, level 0, state { #[serde(default)] pub motto: u8 }, user {}, receipt {}, method {}, pay(), {
    pub fn pay(&mut self, cents: u64, _method: Method) -> Receipt { self.book(cents, "thnaks") }
});

/// A cluster whose nodes 1 and 2 run the first build, and whose node 3 runs the build `New`.
struct Mixed<New: Build> {
    site: Site,
    old: [Node<first::Shop>; 2],
    new: Node<New>,
}

#[derive(Default)]
struct Site {
    network: memory::Network,
    disks: [memory::Disk; 3],
}

impl Site {
    fn start<M: Build>(&self, id: u64) -> Node<M> {
        let config = config(id, (1..=3).map(|id| (id, id)));
        spawn::<Typed<M>>(config, self.disks[id as usize - 1].clone(), self.network.bind(id)).unwrap()
    }

    async fn replace<Old: Build, New: Build>(&self, node: &Node<Old>) -> Node<New> {
        node.shutdown().await.unwrap();
        let new = self.start(node.id().0);
        sleep(A_WHILE).await;
        new
    }
}

async fn assert_healthy<M: Build>(node: &Node<M>) {
    let health = node.health().await.unwrap();
    assert!(health.is_ready() && health.can_stop() && !health.has_diverged, "{health}");
}

/// Runs `while_mixed` under an old and under a new leader. It must pay nothing. Returns the nodes after the upgrade.
async fn roll<New: Build>(while_mixed: impl AsyncFn(&Mixed<New>)) -> [Node<New>; 3] {
    let site = Site::default();
    let [one, two, three] = [1, 2, 3].map(|id| site.start::<first::Shop>(id));
    assert_eq!(first::Shop::pay_under(&one, "a").await, Ok(150));
    let mixed = Mixed { new: site.replace(&three).await, site, old: [one, two] };
    for (leader, total) in [(1, 300), (3, 450)] {
        mixed.new.transfer_leadership(Some(NodeId(leader))).await.unwrap();
        assert_eq!(New::pay_under(&mixed.new, "a").await, Ok(150));
        assert_eq!(New::pay_under(&mixed.new, &leader.to_string()).await, Ok(total));
        while_mixed(&mixed).await;
        sleep(A_WHILE).await;
        assert_healthy(&mixed.new).await;
        assert_healthy(&mixed.old[0]).await;
    }
    let Mixed { site, old: [one, two], new } = mixed;
    let back: Node<first::Shop> = site.replace(&new).await;
    assert_eq!(first::Shop::pay_under(&back, "3").await, Ok(450));
    assert_healthy(&back).await;
    let all: [Node<New>; 3] = [site.replace(&one).await, site.replace(&two).await, site.replace(&back).await];
    all[0].upgrade().await.unwrap();
    assert_eq!(New::pay_under(&all[1], "b").await, Ok(600));
    all
}

fn is_unreadable<T>(result: Result<T, CallError>, name: &str) -> bool {
    matches!(result, Err(CallError::UnreadableCommand(text)) if text.contains(name))
}

/// Defines a test for each row, and checks that the page has exactly these rows.
macro_rules! rows {
    ($($($row:literal)+ fn $test:ident() $body:block)*) => {
        $(#[tokio::test(start_paused = true)] async fn $test() $body)*

        #[test]
        fn each_row_of_the_table_has_its_test() {
            let page = include_str!("../../../../src/docs/library/releases.md");
            let rows = page.lines().skip_while(|it| !it.starts_with("| you change")).skip(2);
            let changes = rows.map_while(|it| it.strip_prefix("| ")?.split(" |").next());
            assert_eq!(Vec::from_iter(changes), [$($($row),+),*]);
        }
    };
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub enum Tier {
    #[default]
    Plain,
    Gold,
}

build!(fields, level 1,
    state { #[serde(default)] pub motto: u8, #[serde(default)] pub feed: Feed<u64>, #[serde(default)] pub has_feed: bool },
    user { #[serde(default)] pub tier: Tier }, receipt { #[serde(default)] pub tax: u64 }, method {}, pay(), {
    pub fn pay(&mut self, context: Context, cents: u64, _method: Method) -> Receipt {
        if self.has_feed {
            self.feed.push(context, cents);
        }
        Receipt { tax: 7, ..self.book(cents, "thanks") }
    }

    #[call(level = 1)]
    pub fn switch_feed_on(&mut self) { self.has_feed = true; }

    pub fn fed(&self) -> u64 { self.feed.cursor().count() }
});

build!(arguments, level 1, state { #[serde(default)] pub motto: u8 }, user {}, receipt {}, method { Card }, pay(0), {
    pub fn pay(&mut self, cents: u64, _method: Method, #[serde(default)] tip: u64) -> Receipt { self.book(cents + tip, "") }
});

build!(behaviour, level 1, state { #[serde(default)] pub motto: u8 }, user {}, receipt {}, method {}, pay(), {
    pub fn pay(&mut self, cents: u64, _method: Method) -> Receipt { self.book(cents, "") }

    #[call(level = 1)]
    pub fn pay_rounded(&mut self, cents: u64) -> Receipt { self.book(cents / 100 * 100, "") }

    #[call(level = 1)]
    fn after_outage(&mut self, _: Context, _gap_ms: u64) { self.motto += 1; }
});

build!(names, level 0, state { #[serde(rename = "motto")] pub slogan: u8 }, user {}, receipt {}, method {}, charge(), {
    #[call(name = "pay")]
    pub fn charge(&mut self, #[serde(rename = "cents")] amount: u64, _method: Method) -> Receipt { self.book(amount, "") }
});

rows! {
    "add a field to the state"
    fn new_fields_of_the_state_roll_out_and_back() {
        let nodes = roll::<fields::Shop>(async |_| {}).await;
        assert!(nodes[2].inspect(|shop| matches!(shop.users[&1].tier, Tier::Plain)).await.unwrap());
    }

    "add an argument" "give that argument another value" "add a variant to an argument"
    fn new_argument_and_variant_are_used_once_all_nodes_have_them() {
        use arguments::{Method, ShopCalls};
        let nodes = roll::<arguments::Shop>(async |mixed| {
            assert!(is_unreadable(mixed.new.pay(0, Method::Cash, 5).await, "tip"));
            assert!(is_unreadable(mixed.new.pay(0, Method::Card, 0).await, "Card"));
        }).await;
        assert_eq!(nodes[0].pay(0, Method::Card, 5).await.unwrap().total, 605);
    }

    "add a field to a result" "reword a result"
    fn caller_gets_the_result_of_either_build() {
        use fields::{Method, ShopCalls};
        _ = roll::<fields::Shop>(async |mixed| {
            let stored = Keyed::new(&mixed.new, "a").pay(150, Method::Cash).await.unwrap();
            assert_eq!((stored.tax, &*stored.text), (0, "thnaks"));
            let fresh = mixed.new.pay(0, Method::Cash).await.unwrap();
            assert!([(0, "thnaks"), (7, "thanks")].contains(&(fresh.tax, &fresh.text)));
            first::ShopCalls::pay(&mixed.old[1], 0, first::Method::Cash).await.unwrap();
        }).await;
    }

    "add a query" "add a command" "let an old command fill a new field"
    fn new_command_switches_a_feed_on_after_the_upgrade() {
        use fields::{Method, ShopCalls};
        let nodes = roll::<fields::Shop>(async |mixed| {
            assert!(matches!(mixed.new.switch_feed_on().await, Err(CallError::NotUpgraded { .. })));
            assert_eq!(mixed.new.fed().await, Ok(0));
        }).await;
        nodes[0].switch_feed_on().await.unwrap();
        nodes[1].pay(1, Method::Cash).await.unwrap();
        assert_eq!(nodes[2].fed().await, Ok(1));
    }

    "change what a command does" "add `after_outage`"
    fn new_behaviour_begins_with_the_upgrade() {
        use behaviour::ShopCalls;
        let nodes = roll::<behaviour::Shop>(async |mixed| {
            assert!(matches!(mixed.new.pay_rounded(150).await, Err(CallError::NotUpgraded { .. })));
            assert_eq!(mixed.new.inspect(|shop| shop.motto).await, Ok(0));
        }).await;
        assert_eq!(nodes[0].pay_rounded(150).await.unwrap().total, 700);
        for leader in [1, 2] {
            nodes[0].transfer_leadership(Some(NodeId(leader))).await.unwrap();
        }
        assert!(nodes[0].inspect(|shop| shop.motto).await.unwrap() > 0);
    }

    "rename a field or an argument" "rename a method"
    fn renamed_things_keep_their_stored_names() {
        let nodes = roll::<names::Shop>(async |_| {}).await;
        assert_eq!(names::ShopCalls::charge(&nodes[0], 1, names::Method::Cash).await.unwrap().total, 601);
    }
}

build!(forgetful, level 0, state { #[serde(default)] pub motto: u8 }, user {}, receipt { pub tax: u64 }, method {}, pay(), {
    pub fn pay(&mut self, cents: u64, _method: Method) -> Receipt { Receipt { tax: 7, ..self.book(cents, "") } }
});

/// The new build cannot read the leader's reply, but its own node runs the write too.
#[tokio::test(start_paused = true)]
async fn write_has_its_result_although_a_new_field_lacks_a_default() {
    use forgetful::{Method, ShopCalls};
    let site = Site::default();
    let [one, _two, three] = [1, 2, 3].map(|id| site.start::<first::Shop>(id));
    first::Shop::pay_under(&one, "a").await.unwrap();
    let new: Node<forgetful::Shop> = site.replace(&three).await;
    new.transfer_leadership(Some(NodeId(1))).await.unwrap();
    assert_eq!(new.pay(1, Method::Cash).await.map(|it| (it.total, it.tax)), Ok((151, 7)));
}

build!(hasty, level 0, state { #[serde(default)] pub motto: u8 }, user { #[serde(default)] pub tier: Tier }, receipt {},
    method {}, pay(), {
    pub fn pay(&mut self, cents: u64, _method: Method) -> Receipt {
        self.users.entry(1).or_default().tier = Tier::Gold;
        self.book(cents, "")
    }
});

#[tokio::test(start_paused = true)]
async fn node_whose_old_command_fills_a_new_field_names_that_field() {
    let site = Site::default();
    let [one, _two, three] = [1, 2, 3].map(|id| site.start::<first::Shop>(id));
    first::Shop::pay_under(&one, "a").await.unwrap();
    let new: Node<hasty::Shop> = site.replace(&three).await;
    for key in ["b", "c"] {
        first::Shop::pay_under(&one, key).await.unwrap();
        sleep(A_WHILE).await;
    }
    let health = new.health().await.unwrap();
    assert!(!health.is_ready() && health.to_string().contains("in the field `users.tier`"), "{health}");
}
