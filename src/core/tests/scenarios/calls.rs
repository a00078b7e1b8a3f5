//! The code that `#[calls]` generates, in a test cluster and in a scenario.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_core::node::testing::{Cluster, Scenario};
use quorate_core::typed::calls::UntilKnown;
use quorate_core::typed::{decode_checked, encode_checked};
use quorate_core::{Context, Model, Typed, calls};
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Leases {
    until: BTreeMap<String, u64>,
    stock: i64,
}

const SECOND_RELEASE: u64 = 2;

#[calls]
impl Leases {
    /// Takes the lease `name`, unless somebody has it.
    fn acquire(&mut self, context: Context, name: &str, mut seconds: u8) -> Result<u64, String> {
        if self.until.contains_key(name) {
            return Err(format!("{name} is taken"));
        }
        seconds = seconds.max(1);
        self.until.insert(name.into(), context.unix_ms + 1_000 * u64::from(seconds));
        Ok(context.index)
    }

    #[call(name = "restock", level = 1)]
    fn add_stock(&mut self, #[serde(rename = "n")] amount: i8, _reason: ()) {
        self.stock += i64::from(amount);
    }

    #[call(level = SECOND_RELEASE)]
    fn clear(&mut self) -> Self {
        std::mem::take(self)
    }

    fn holders(&self) -> Vec<String> {
        self.until.keys().cloned().collect()
    }

    /// Its arguments have the names that generated code could have for its own variables.
    fn echo(
        &self,
        _: Context,
        context: &[u8],
        request: &Path,
        value: u8,
        r#type: bool,
    ) -> (Vec<u8>, PathBuf, u8, bool) {
        (context.into(), request.into(), value, r#type)
    }

    fn next_deadline(&self) -> Option<u64> {
        self.until.values().copied().min()
    }

    fn expire(&mut self, context: Context) {
        self.until.retain(|_, until| *until > context.unix_ms);
    }

    fn digest(&self) -> u128 {
        Self::DIGEST_BASE + self.until.len() as u128
    }

    const DIGEST_BASE: u128 = 100;
}

#[test]
fn each_call_has_its_own_types_and_the_hooks_work() {
    let mut cluster = Cluster::<Typed<Leases>>::of(3);
    assert!(cluster.acquire("a", 2).unwrap().is_ok());
    assert_eq!(UntilKnown(&mut cluster).acquire("a", 2), Ok(Err("a is taken".into())));
    assert_eq!(cluster.via(2.into()).holders(), Ok(vec!["a".into()]));
    assert_eq!(cluster.echo(b"b", "p".as_ref(), 1, true), Ok((b"b".into(), "p".into(), 1, true)));
    assert_eq!(Model::digest(&**cluster.state(cluster.leader().unwrap())), 101);
    cluster.run_for(1_500_000);
    assert_eq!(cluster.holders(), Ok(vec!["a".into()]));
    // The lease expires on all nodes, without a command of a client.
    cluster.run_for(1_000_000);
    assert!(cluster.ids().all(|id| cluster.state(id).until.is_empty()));
    assert_eq!(cluster.add_stock(-3, ()), Ok(()));
    assert_eq!(cluster.clear(), Ok(Leases { until: BTreeMap::new(), stock: -3 }));
}

/// Users' logs hold these bytes, so the macro must write them for ever.
#[test]
fn commands_and_replies_have_their_stored_names_and_levels() {
    let commands = [
        (
            LeasesCommand::Acquire { name: "a".into(), seconds: 1 },
            &b"\xa1\x67acquire\xa2\x64name\x61a\x67seconds\x01"[..],
            0,
        ),
        (LeasesCommand::AddStock { amount: 1, reason: () }, b"\xa1\x67restock\xa2\x61n\x01\x66reason\xf6", 1),
        (LeasesCommand::Clear {}, b"\xa1\x65clear\xa0", 2),
    ];
    for (command, bytes, level) in commands {
        assert_eq!((&encode_checked(&command).unwrap()[..], Leases::level(&command)), (bytes, level));
        assert_eq!(decode_checked(bytes), Ok(command.clone()));
    }
    assert_eq!(Leases::LEVEL, 2);
    assert_eq!(encode_checked(&LeasesReply::AddStock(())).unwrap()[..], *b"\xa1\x67restock\xf6");
    let shown =
        format!("{:?}", (LeasesCommand::AddStock { amount: 1, reason: () }, LeasesReply::Acquire(Ok(3))));
    assert_eq!(shown, "(AddStock { amount: 1, reason: () }, Acquire(Ok(3)))");
}

#[test]
#[should_panic = "{restock: {n: -1"]
fn scenario_makes_the_generated_commands_by_itself() {
    Scenario::<Typed<Leases>>::new().arbitrary().invariant(|leases, _| assert!(leases.stock >= 0)).run();
}

mod bare {
    #![deny(warnings)]

    /// It has none of the traits that the enums can have.
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Opaque(u8);

    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    struct Sink(u8);

    #[quorate_core::calls]
    impl Sink {
        fn put(&mut self, it: Opaque) -> Opaque {
            Opaque(std::mem::replace(&mut self.0, it.0))
        }
    }

    #[test]
    fn state_needs_no_query_and_its_values_need_only_serde() {
        use quorate_core::{Context, Model};
        let SinkReply::Put(last) = Sink(1).apply(Context::at(1, 0), SinkCommand::Put { it: Opaque(2) });
        assert_eq!(last.0, 1);
    }
}

mod release_without_a_new_command {
    use quorate_core::Model;

    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    struct Total(u64);

    #[quorate_core::calls(level = 3)]
    impl Total {
        fn add(&mut self, amount: u8) {
            self.0 += u64::from(amount);
        }

        #[call(level = 1)]
        fn reset(&mut self) {
            self.0 = 0;
        }
    }

    #[test]
    fn has_its_own_level_and_its_commands_keep_theirs() {
        let commands = [TotalCommand::Add { amount: 1 }, TotalCommand::Reset {}];
        assert_eq!((Total::LEVEL, commands.map(|it| Total::level(&it))), (3, [0, 1]));
    }
}
