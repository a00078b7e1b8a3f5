//! Compares `ACL`, `AUTH` and `CLIENT KILL` with a real redis-server.

use std::collections::{BTreeMap, BTreeSet};

use quorate::redis::resp::write;
use quorate::rng::Rng;

use crate::redis::Redis;
use crate::support::Cluster;
use crate::wire::{Wire, elements, integer, shown, text};

/// Connections to Redis and to Quorate.
struct Both([Wire; 2]);

impl Both {
    fn connect(redis: &Redis, cluster: &Cluster) -> Self {
        Self([&redis.address, cluster.address(1)].map(|address| Wire::connect(address).unwrap()))
    }

    fn ask(&mut self, line: &str) -> [Vec<u8>; 2] {
        self.0.each_mut().map(|wire| wire.ask(&line.split(' ').collect::<Vec<_>>()).unwrap())
    }

    fn agree(&mut self, line: &str, context: &str) -> Vec<u8> {
        self.agree_on_all(&[line.to_owned()], context).remove(0)
    }

    /// Sends `lines` to both servers as one pipeline, asserts that their replies are equal, and returns them.
    fn agree_on_all(&mut self, lines: &[String], context: &str) -> Vec<Vec<u8>> {
        let mut bytes = Vec::new();
        lines.iter().for_each(|line| write::request(&mut bytes, &line.split(' ').collect::<Vec<_>>()));
        self.0.iter_mut().for_each(|wire| wire.send(&bytes).unwrap());
        let agreed = |line: &String| {
            let [theirs, ours] = self.0.each_mut().map(|wire| wire.reply().unwrap().expect(line));
            assert!(theirs == ours, "{context}\n{line}\nRedis: {}\nours: {}", shown(&theirs), shown(&ours));
            ours
        };
        lines.iter().map(agreed).collect()
    }

    fn sets(&mut self, line: &str) -> [BTreeSet<String>; 2] {
        self.ask(line).map(|reply| {
            elements(&reply).into_iter().map(|it| String::from_utf8_lossy(text(it)).into()).collect()
        })
    }
}

fn one_of<T: Clone>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize].clone()
}

fn rules(rng: &mut Rng, names: &[String], categories: &[String]) -> String {
    let mut rules =
        vec![one_of(rng, &["+@all", "allcommands", "-@all", "+@read +@write", "+select|a1"]).to_owned()];
    for _ in 0..rng.below(9) {
        let (sign, permissions) = (one_of(rng, &["+", "-"]), one_of(rng, &["", "%R", "%W", "%rw"]));
        rules.push(match rng.below(12) {
            0..3 => format!("{sign}@{}", one_of(rng, categories)),
            3..6 => format!("{sign}{}", one_of(rng, names)),
            6 => one_of(rng, &["resetkeys", "&a*", "&c", "-debug", "+client", "-config", "%R~*"]).into(),
            _ => format!("{permissions}~{}", one_of(rng, &["a*", "b?", "[ab]1", "*2", "get", "[^a]*"])),
        });
    }
    rules.join(" ") + if rng.chance(1, 8) { " allkeys" } else { "" }
}

#[test]
fn acl_dryrun_matches_redis_for_all_shared_commands_and_200_random_users() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let (mut both, mut rng) =
        (Both::connect(&redis, &cluster), Rng::new(crate::number("QUORATE_SEED").unwrap_or(1)));
    both.agree("acl cat", "");
    let categories: Vec<_> = both.sets("acl cat")[0].iter().cloned().collect();
    let members: Vec<_> = categories.iter().map(|name| both.sets(&format!("acl cat {name}"))).collect();
    let [theirs, ours] =
        [0, 1].map(|side| members.iter().flat_map(|sets| sets[side].clone()).collect::<BTreeSet<_>>());
    let common = &theirs & &ours;
    members.iter().for_each(|[theirs, ours]| assert_eq!(theirs & &common, ours & &common));
    let names: Vec<_> = common.into_iter().collect();
    let arity =
        |name| integer(elements(elements(&both.ask(&format!("command info {name}"))[0])[0])[1]).unwrap();
    let arities: Vec<_> = names.iter().map(arity).collect();
    let mut verdicts = BTreeMap::<_, u64>::new();
    for user in 0..200 {
        let mut definition = format!("acl setuser u{user} {}", rules(&mut rng, &names, &categories));
        for _ in 0..rng.below(5).saturating_sub(2) {
            definition += &format!(" ({})", rules(&mut rng, &names, &categories));
        }
        assert_eq!(both.agree(&definition, ""), b"+OK\r\n", "{definition}");
        let mut trials = Vec::new();
        for (name, arity) in names.iter().zip(&arities) {
            let mut argv: Vec<_> = name.split('|').collect();
            let more = if *arity < 0 { rng.below(4) } else { u64::from(rng.chance(1, 30)) };
            argv.resize_with((arity.unsigned_abs() + more) as usize, || {
                one_of(&mut rng, &["a1", "a2", "b1", "c", "get"])
            });
            if name.starts_with("eval") {
                argv[2] = if argv.len() > 3 { "1" } else { "0" };
            }
            match name.as_str() {
                // Give these commands a valid key count. Without it Redis finds no key to check, not even the
                // destination. The command would fail anyway.
                "zdiffstore" | "zinterstore" | "zunionstore" => argv[2] = "1",
                "lmpop" | "sintercard" | "zdiff" | "zinter" | "zintercard" | "zmpop" | "zunion" => {
                    argv[1] = "1"
                }
                // Avoid the `GET` option of `SORT`: Redis checks the permissions for its patterns only when the
                // command runs, not in a dry run.
                "sort" | "sort_ro" => {
                    argv.iter_mut().filter(|word| **word == "get").for_each(|word| *word = "c")
                }
                // Always give `PFMERGE` a source key. Without a source, Redis 7.0 fails to check the
                // permissions for the destination.
                "pfmerge" => argv.push("b1"),
                // Keep only the key and the member, without an argument in the position of `WITHSCORE`.
                "zrank" | "zrevrank" => argv.truncate(3),
                _ => {}
            }
            trials.push(format!("acl dryrun u{user} {}", argv.join(" ")));
        }
        for reply in both.agree_on_all(&trials, &definition) {
            *verdicts.entry((char::from(reply[0]), reply.ends_with(b"key\r\n"))).or_default() += 1;
        }
    }
    println!(
        "{} commands and subcommands; replies by first byte and whether a key is named: {verdicts:?}",
        names.len()
    );
    assert!(names.len() > 110 && verdicts.len() == 4 && verdicts.values().all(|count| *count > 1000));
}

#[test]
fn auth_and_acl_replies_and_error_messages_match_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let script = "acl setuser a; acl getuser a; acl list; acl getuser nobody; acl whoami; acl whoami x; acl foo;
        acl setuser a on >x ~a* %R~b %W~b %w~c &x +get (+set ~z); acl getuser a; acl list; acl users;
        acl setuser a allkeys ~x; acl setuser a allchannels &x; acl setuser a %~x; acl setuser a %X~a;
        acl setuser a +config|foo; acl setuser a -select|0; acl setuser a +config|get|x; acl setuser a +get|;
        acl setuser a +@foo; acl setuser a +foo; acl setuser a (+get; acl setuser a (on); acl setuser a foo;
        acl setuser; acl dryrun zz get k; acl dryrun a foo; acl cat foo; acl cat a b; acl genpass 0; acl genpass x;
        acl log x; acl log; acl deluser default; auth x; auth a y; auth a b c; auth a x; get a; get c; set z 1;
        set z 1 get; config get save; config get; multi; exec; reset; acl setuser a off; auth a x;
        client kill 127.0.0.1:1; client kill id 0; client kill type foo; client kill user x; client kill skipme x;
        client kill id 1 x; client kill type pubsub; client kill user a; client kill; acl deluser a b;
        config set maxmemory x; config set timeout 1 timeout 2; config set timeout 1 x; config rewrite;
        config set maxmemory 1gb; config get maxmemory; config set timeout 900; config get timeout;
        config set requirepass p; ping; reset; ping; foo; get; get k; exec; hello 3; hello 4; config foo;
        hello 2 auth default q; auth q; auth p; ping; config set maxmemory 1; del z";
    let mut both = Both::connect(&redis, &cluster);
    script.split(';').for_each(|line| drop(both.agree(line.trim(), "")));
}
