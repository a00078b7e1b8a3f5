//! Compares random stream commands with Redis 7.4, and newer commands with Redis 8. To keep clocks out of the
//! replies, the commands use explicit entry ids, and a Lua script masks the time fields.

use quorate::rng::Rng;

use crate::arguments::pick;
use crate::generate::Command;
use crate::redis::Redis;
use crate::run::Servers;
use crate::{compare_episodes, number};

/// The command templates. `[…]` is optional, `a|b` are alternatives, `<…>` is replaced by a random value, and
/// `_` joins several arguments into one part.
const FORMS: &[&str] = &[
    "xadd <key> <new> f <n>",
    "xadd <key> <new> f <n> [g_v]",
    "xadd <key> [NOMKSTREAM] <new> f <n>",
    "xadd <key> [MAXLEN_<n>|MINID_=_<id>] <new>|<id> f v",
    "xtrim <key> MAXLEN_<n>|MAXLEN_=_9|MINID_<id>",
    "xdel <key> <id> [<id>]",
    "xsetid <key> <id>|<new> [ENTRIESADDED_<n>|ENTRIESADDED_99] [MAXDELETEDID_<id>]",
    "xlen <key>",
    "xrange <key> -|<id>|(<id> +|<id>|(<id> [COUNT_<n>]",
    "xrevrange <key> +|<id>|(<id> -|<id>|(<id> [COUNT_<n>]",
    "xread [COUNT_<n>] STREAMS <key>_<id>|<key>_<key>_0_$|<key>_+|<key>_<key>_<id>_<id>",
    "xgroup CREATE <key> <group> 0|$|<id> [MKSTREAM] [ENTRIESREAD_<n>]",
    "xgroup SETID <key> <group> 0|-|$|<id> [ENTRIESREAD_<n>]",
    "xgroup CREATECONSUMER|DELCONSUMER <key> <group> <consumer>",
    "xgroup CREATE_<key>_<group>_0|DESTROY_<key>_<group>",
    "xreadgroup GROUP <group> <consumer> [COUNT_<n>] STREAMS <key> >",
    "xreadgroup GROUP <group> <consumer> [COUNT_<n>] [NOACK] STREAMS <key> <key> >|0 >|<id>",
    "xack <key> <group> <id> [<id>]",
    "xpending <key> <group>",
    "xpending <key> <group> [IDLE_0|IDLE_900000] -|<id>|(<id> +|<id> <n> [<consumer>]",
    "xclaim <key> <group> <consumer> 0|900000 <id> <id> [IDLE_5000000|TIME_7] [RETRYCOUNT_<n>] [FORCE] [JUSTID] [LASTID_<id>]",
    "xautoclaim <key> <group> <consumer> 0|900000 -|<id> [COUNT_<n>] [JUSTID]",
    "xinfo GROUPS <key>",
    "xinfo CONSUMERS <key> <group>",
    "xinfo STREAM <key> [FULL|FULL_COUNT_<n>]",
    "type_<key>|copy_<key>_<key>_REPLACE|object_encoding_<key>|exists_<key>",
];

/// Templates for the commands and options that Redis 8 added, plus older commands that create data for them.
const NEWER: &[&str] = &[
    "xadd <key> <new> f <n>",
    "xadd <key> <new> g <n>",
    "xadd <key> KEEPREF|DELREF|ACKED MAXLEN_<n>|MINID_<id> <new> f v",
    "xtrim <key> MAXLEN_<n>|MINID_<id> KEEPREF|DELREF|ACKED",
    "xdelex <key> [KEEPREF|DELREF|ACKED] IDS 1_<id>|2_<id>_<id>",
    "xackdel <key> <group> [KEEPREF|DELREF|ACKED] IDS 1_<id>|3_<id>_<id>_<id>",
    "xgroup CREATE <key> <group> 0|$",
    "xreadgroup GROUP <group> <consumer> [COUNT_<n>] [CLAIM_900000] STREAMS <key> >",
    "xack <key> <group> <id> <id>",
    "xpending_<key>_<group>|xrange_<key>_-_+",
    "increx string [BYINT_<n>|BYINT_-7|BYFLOAT_0.5] [LBOUND_<n>] [UBOUND_9] [SATURATE] [EX_900|PERSIST] [ENX]",
    "set_string_<n>|set_other_<id>|digest_<key>|del_string|get_result",
    "bitop DIFF|DIFF1|ANDOR|ONE result string|other [other|none] [result]",
];

const ODD: &[&str] = &["", "x", "-1", "-", "+", "(", "1-", "1-1-1", "COUNT", "LIMIT", "99999999999999999999"];

/// A Lua script that runs its arguments as a command, and zeroes the times and the sizes of Redis's radix tree
/// in the reply.
const HIDING: &str = "local function hide(all)
      for at, it in ipairs(all) do
        if type(it) == 'table' then hide(it)
        elseif it == 'inactive' then all[at + 1] = math.min(all[at + 1], 0)
      elseif it == 'idle' or it == 'radix-tree-keys' or it == 'radix-tree-nodes' then all[at + 1] = 0
        elseif type(it) == 'number' and (it > 1e12 or ARGV[1] == 'xpending' and at == 3) then all[at] = 0 end
      end
      return all
    end
    return hide({redis.pcall(unpack(ARGV))})[1]";

/// Generates the arguments of a random command from `forms`. `top` approximates the millisecond part of the
/// highest entry id so far, and grows with each new id.
fn draw(forms: &[&'static str], rng: &mut Rng, top: &mut u64) -> Vec<String> {
    let mut argv = Vec::new();
    for part in pick(rng, forms).split(' ') {
        if part.starts_with('[') && rng.chance(1, 2) {
            continue;
        }
        let alternatives: Vec<_> = part.trim_matches(['[', ']']).split('|').collect();
        for word in pick(rng, &alternatives).split('_') {
            let (front, name) = word.split_once('<').unwrap_or((word, ""));
            *top += u64::from(name == "new>");
            let drawn = match name {
                "key>" => pick(rng, &["a", "a", "a", "a", "a", "a", "b", "b", "b", "string"]).into(),
                "group>" => pick(rng, &["g", "g", "h"]).into(),
                "consumer>" => pick(rng, &["c", "d", ""]).into(),
                "n>" => rng.below(9).to_string(),
                "new>" => format!("{top}{}", pick(rng, &["", "-0", "-*"])),
                "id>" => format!("{}{}", top.saturating_sub(rng.below(12)), pick(rng, &["", "", "-0", "-1"])),
                _ => String::new(),
            };
            argv.push(format!("{front}{drawn}"));
        }
    }
    let at = 1 + rng.below(argv.len() as u64 - 1) as usize;
    match rng.below(24) {
        _ if !argv[0].starts_with('x') || forms == NEWER => {}
        0 => argv[at] = pick(rng, ODD).into(),
        1 => argv.push(pick(rng, ODD).into()),
        2 => argv.truncate(at + 1),
        _ => {}
    }
    argv
}

fn episode(forms: &[&'static str], seed: u64) -> Vec<Command> {
    let (mut rng, mut top) = (Rng::stream(seed, 0x57), 0);
    let mut all = vec![Command::plain(&["CONFIG", "SET", "notify-keyspace-events", "EAn"])];
    all.push(Command::plain(&["HELLO", if seed.is_multiple_of(2) { "2" } else { "3" }]));
    all.push(Command::plain(&["SET", "string", "v"]));
    for _ in 0..400 {
        let argv = draw(forms, &mut rng, &mut top);
        let mut argv: Vec<_> = argv.iter().map(String::as_str).collect();
        let has_times = matches!(argv[..], ["xinfo", "STREAM" | "CONSUMERS", ..] | ["xpending", _, _, _, ..]);
        if has_times {
            argv.splice(..0, ["EVAL", HIDING, "0"]);
        }
        let is_watched = forms == FORMS && rng.chance(1, 10);
        all.extend(is_watched.then(|| Command::plain(&["WATCH", "a"])));
        all.push(Command::plain(&argv));
        let exec = [&["MULTI"][..], &["XINFO", "GROUPS", "a"], &["EXEC"]];
        all.extend(exec.into_iter().filter(|_| is_watched).map(Command::plain));
    }
    all
}

#[test]
fn stream_replies_and_keyspace_events_match_redis() {
    compare(Redis::start(&[]), FORMS);
}

#[test]
fn stream_and_string_commands_added_in_redis_8_match_redis_8() {
    compare(Redis::start_newer(), NEWER);
}

fn compare(redis: Option<Redis>, forms: &[&'static str]) {
    let Some(redis) = redis else { return };
    let cluster = crate::cluster_of(1);
    let servers =
        Servers { redis: redis.address.clone(), ours: [1, 1].map(|id| cluster.address(id).to_owned()) };
    let length = number("QUORATE_COMPARE").unwrap_or(4000);
    let tally =
        compare_episodes(&servers, |seed, _, tally| (tally.commands < length).then(|| episode(forms, seed)));
    println!("{} commands", tally.commands);
}
