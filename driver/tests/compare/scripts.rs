//! Compares random Lua scripts, pub/sub messages and keyspace events with redis-server. Quorate runs as three
//! nodes, so that commands and messages also pass through followers.

use std::collections::BTreeSet;

use quorate::redis::resp::write;
use quorate::rng::Rng;

use crate::redis::Redis;
use crate::support::Cluster;
use crate::wire::{Wire, elements, is_error, shown};

/// The grammar from which random scripts and commands are generated. Each rule lists alternatives separated by
/// ` ¦ `, and `@name@` expands to a random alternative of the rule `name`.
const GRAMMAR: &[(&str, &str)] = &[
    (
        "script",
        "return @value@ ¦ @statement@ return @value@ ¦ @statement@ @statement@ return {@value@, @value@} ¦ \
        local x = 1\n@statement@\nx = @call@\nreturn x ¦ #!lua@flags@\nlocal x = @call@ return x ¦ return {@search@} ¦ \
        return {@search@} ¦ return {@library@} ¦ return @value@ +",
    ),
    ("flags", " ¦  flags=no-writes ¦  flags=allow-oom,allow-stale ¦  flags= ¦  flags=x ¦  name=x ¦ x"),
    (
        "statement",
        "@call@; ¦ @call@; ¦ if @call@ then @call@ else @call@ end ¦ for i = 1, 3 do @call@ end ¦ \
        redis.setresp(3); ¦ pcall(function() @wrong@ end); ¦ if @call@ == 1 then @wrong@ end",
    ),
    (
        "wrong",
        "error('no') ¦ error({err = 'MINE is this'}) ¦ y = 1 ¦ local z = y ¦ redis.call = 1 ¦ local z = {} + 1 ¦ \
        rawset(_G, 'y', 1) ¦ error(redis.error_reply('MINE too'))",
    ),
    (
        "value",
        "@call@ ¦ @call@ ¦ @number@ ¦ @text@ ¦ nil ¦ true ¦ false ¦ KEYS ¦ ARGV ¦ {@value@, @value@} ¦ {} ¦ \
        tostring(@number@) ¦ type(@call@) ¦ {ok = @text@} ¦ {err = 'MINE ' .. @text@} ¦ {double = @number@} ¦ \
        {map = {a = @number@}} ¦ {set = {a = true}} ¦ {big_number = '123'} ¦ redis.status_reply('fine') ¦ \
        redis.error_reply('MINE is this') ¦ redis.error_reply('word') ¦ redis.sha1hex(@text@) ¦ \
        {pcall(function() @wrong@ end)} ¦ {pcall(redis.call, @command@)} ¦ {unpack(ARGV, @small@)} ¦ \
        {xpcall(function() error('x') end, function(e) return e .. '!' end)} ¦ loadstring('return KEYS[1]')() ¦ \
        coroutine.wrap(function() coroutine.yield(redis.pcall(@command@)) end)()",
    ),
    ("call", "redis.call(@command@) ¦ redis.pcall(@command@)"),
    (
        "command",
        "'get', @key@ ¦ 'SET', @key@, @text@ ¦ 'set', @key@, @number@ ¦ 'set', @key@, 1, 'nx', 'px', 900000 ¦ \
        'incrby', @key@, @number@ ¦ 'incr', @key@ ¦ 'del', @key@, @key@ ¦ 'mget', unpack(KEYS) ¦ 'append', @key@, 7 ¦ \
        'rename', @key@, @key@ ¦ 'pexpire', @key@, 900000 ¦ 'persist', @key@ ¦ 'type', @key@ ¦ 'dbsize' ¦ 'keys', @key@ ¦ \
        'lcs', @key@, @key@, 'len' ¦ 'flushall' ¦ 'publish', 'news', 1 ¦ 'ping' ¦ 'echo', @number@ ¦ 'select', 0 ¦ \
        'get' ¦ 'nothing' ¦ 'multi' ¦ 'eval', '', 0 ¦ 'get', {} ¦ 'set', @key@, 1, 'x'",
    ),
    ("key", "KEYS[1] ¦ KEYS[2] ¦ 'c'"),
    ("small", "0 ¦ 1 ¦ 2 ¦ 3 ¦ -2 ¦ 20"),
    ("number", "@small@ ¦ 0.1 ¦ -3.75 ¦ 1e15 ¦ 1e17 ¦ 2^53 ¦ 1e-5 ¦ 1/3 ¦ 1700000000123 ¦ 300 ¦ -70000"),
    ("text", "ARGV[1] ¦ '' ¦ '@chunk@' ¦ '@chunk@@chunk@@chunk@' ¦ '@chunk@@chunk@@chunk@@chunk@@chunk@'"),
    ("chunk", "a ¦ ab ¦ aab ¦ 12 ¦ B ¦ (a) ¦ ( ¦ a b ¦ - ¦ ] ¦ \\n ¦ é/\""),
    (
        "search",
        "string.find(@text@, @pattern@) ¦ string.find(@text@, @pattern@, @small@) ¦ \
        string.find(@text@, '@chunk@', @small@, true) ¦ string.match(@text@, @pattern@) ¦ \
        string.gsub(@text@, @pattern@, @with@) ¦ string.gsub(@text@, @pattern@, @with@, @small@) ¦ \
        (function() local t = {} for a, b in string.gmatch(@text@, @pattern@) do t[#t + 1] = {a, b} end return t end)()",
    ),
    ("with", "'' ¦ '<%0%%>' ¦ '%1%1' ¦ 7 ¦ {a = 'x', [1] = 2} ¦ function(a, b) return b end ¦ string.upper"),
    ("pattern", "'@item@' ¦ '@item@@item@' ¦ '^@item@@item@' ¦ '@item@@item@$' ¦ '(@class@+)@item@%1' ¦ ''"),
    (
        "item",
        "@class@ ¦ @class@* ¦ @class@+ ¦ @class@- ¦ @class@? ¦ (@item@) ¦ (@item@@item@) ¦ () ¦ %b() ¦ %f[%w]",
    ),
    ("class", "a ¦ b ¦ . ¦ %a ¦ %d ¦ %S ¦ %u ¦ %p ¦ %W ¦ %( ¦ [a-b1] ¦ [^a%s] ¦ []a-]"),
    (
        "library",
        "cjson.encode(@data@) ¦ cjson.encode(cjson.decode(cjson.encode(@data@))) ¦ cmsgpack.pack(@data@, @data@) ¦ \
        cjson.encode({cmsgpack.unpack(cmsgpack.pack(@data@, 1))}) ¦ bit.@bit@(@whole@, @small@) ¦ \
        struct.pack(@format@, @whole@, @whole@, 'abc') ¦ string.rep(@text@, @small@):upper():reverse() ¦ \
        (function(f) return struct.unpack(f, struct.pack(f, @whole@, 3, 'abc')) end)(@format@) ¦ \
        (function(t) table.insert(t, 1, 5) table.sort(t) return table.remove(t), t end)({@small@, @small@})",
    ),
    ("whole", "@small@ ¦ 300 ¦ 2^31 ¦ 2^32 + 70000"),
    ("data", "@number@ ¦ @text@ ¦ true ¦ {} ¦ {@data@, @data@} ¦ {a = @data@} ¦ {[3] = @data@} ¦ cjson.null"),
    ("bit", "band ¦ bor ¦ bxor ¦ bnot ¦ lshift ¦ rshift ¦ arshift ¦ rol ¦ ror ¦ bswap ¦ tobit ¦ tohex"),
    ("format", "'>HBs' ¦ '<i3bc0' ¦ '!4bxIc2' ¦ '>dfs' ¦ 'l>hc'"),
    (
        "listener",
        "@scope@subscribe @channel@ ¦ @scope@subscribe @channel@ @channel@ ¦ @scope@unsubscribe @channel@ ¦ \
        @scope@unsubscribe @channel@ @channel@ ¦ ping ¦ ping x ¦ get a ¦ subscribe ¦ hello 4 ¦ reset",
    ),
    ("scope", " ¦ p ¦ s"),
    ("channel", "news ¦ net ¦ n* ¦ ?et"),
    (
        "speaker",
        "publish @channel@ @small@ ¦ publish @channel@ @small@ ¦ spublish @channel@ x ¦ pubsub numpat ¦ \
        pubsub numsub @channel@ @channel@ ¦ pubsub shardnumsub @channel@ ¦ pubsub channels new* ¦ \
        pubsub shardchannels new* ¦ pubsub x ¦ pubsub channels a b ¦ eval return(redis.call('publish',ARGV[1],1)) 0 net",
    ),
    ("name", "a ¦ b ¦ c"),
    (
        "write",
        "set @name@ 1 ¦ set @name@ 1 ex 900 ¦ set @name@ x nx ¦ set @name@ 2 keepttl ¦ setex @name@ 900 1 ¦ \
        setnx @name@ 1 ¦ getset @name@ 1 ¦ getdel @name@ ¦ getex @name@ ex 900 ¦ getex @name@ persist ¦ getex @name@ ¦ \
        append @name@ 1 ¦ setrange @name@ 1 2 ¦ setbit @name@ 7 1 ¦ decr @name@ ¦ incrbyfloat @name@ 1 ¦ \
        mset @name@ 1 @name@ 2 ¦ msetnx @name@ 1 ¦ del @name@ @name@ ¦ unlink @name@ ¦ expire @name@ 900 ¦ \
        expire @name@ 0 ¦ persist @name@ ¦ rename @name@ d ¦ renamenx @name@ @name@ ¦ copy @name@ @name@ replace ¦ \
        flushall ¦ eval redis.call('incr','a') 0 ¦ config set notify-keyspace-events @letters@ ¦ \
        config get notify-keyspace-events",
    ),
    ("letters", "KEA ¦ AKE ¦ Kg$n ¦ E$ ¦ EgxK ¦ A ¦ Q"),
];

fn draw(rule: &str, rng: &mut Rng) -> String {
    let all: Vec<_> = GRAMMAR.iter().find(|(name, _)| *name == rule).expect(rule).1.split(" ¦ ").collect();
    let parts = all[rng.below(all.len() as u64) as usize].split('@').enumerate();
    parts.map(|(at, part)| if at % 2 == 0 { part.into() } else { draw(part, rng) }).collect()
}

struct Comparison {
    redis: Redis,
    cluster: Cluster,
    rng: Rng,
    differences: BTreeSet<(usize, String)>,
}

impl Comparison {
    fn start() -> Option<Self> {
        let rng = Rng::new(crate::number("QUORATE_SEED").unwrap_or(1));
        Some(Self {
            redis: Redis::start(&[])?,
            cluster: Cluster::start(3, &[]),
            rng,
            differences: BTreeSet::new(),
        })
    }

    fn connect(&self, node: u64, protocol: &str) -> [Wire; 2] {
        let mut both =
            [&self.redis.address, self.cluster.address(node)].map(|address| Wire::connect(address).unwrap());
        both.iter_mut().for_each(|wire| drop(wire.ask(&["hello", protocol]).unwrap()));
        both
    }

    fn note(&mut self, argv: &[&str], [theirs, ours]: [Vec<u8>; 2]) -> Vec<u8> {
        if theirs != ours {
            self.differences.insert((
                argv.concat().len(),
                format!("{argv:?}\n  Redis: {}\n  ours:  {}", shown(&theirs), shown(&ours)),
            ));
        }
        ours
    }

    fn ask(&mut self, both: &mut [Wire; 2], argv: &[&str]) -> Vec<u8> {
        self.note(argv, both.each_mut().map(|wire| wire.ask(argv).unwrap()))
    }

    fn line(&mut self, both: &mut [Wire; 2], line: &str) -> Vec<u8> {
        self.ask(both, &line.split(' ').collect::<Vec<_>>())
    }

    /// Sends `line` on a subscriber connection to both servers, and compares everything received since the
    /// previous call. Returns the number of pub/sub messages received.
    fn hear(&mut self, both: &mut [Wire; 2], line: &str, context: &str) -> usize {
        let mut bytes = Vec::new();
        for line in ["unsubscribe first", line, "unsubscribe last"] {
            write::request(&mut bytes, &line.split(' ').collect::<Vec<_>>());
        }
        let heard = both.each_mut().map(|wire| {
            wire.send(&bytes).unwrap();
            let replies = std::iter::from_fn(|| wire.reply().unwrap());
            let mut all: Vec<_> = replies.take_while(|it| !shown(it).contains("last")).collect();
            // When several patterns match one message, Redis delivers the copies in no defined order, so sort
            // them.
            all.chunk_by_mut(|a, b| elements(a).len() == 4 && elements(a).get(2..) == elements(b).get(2..))
                .for_each(<[_]>::sort);
            all.concat()
        });
        shown(&self.note(&[context, line], heard)).matches("message").count()
    }

    fn finish(self) {
        self.differences.iter().take(crate::SHOWN).for_each(|(_, text)| println!("{text}"));
        assert_eq!(self.differences.len(), 0, "differences that the page does not list");
    }
}

fn turns(usual: u64) -> u64 {
    crate::number("QUORATE_COMPARE").map_or(usual, |full| full / 5)
}

#[test]
fn random_lua_scripts_get_the_same_replies_as_in_redis() {
    let Some(mut it) = Comparison::start() else { return };
    let (mut wires, mut failed) = (["2", "3"].map(|protocol| it.connect(it.cluster.follower(), protocol)), 0);
    for _ in 0..turns(2_500) {
        let (script, both) = (draw("script", &mut it.rng), &mut wires[it.rng.below(2) as usize]);
        let eval = |name, script| [name, script, "2", "a", "b", "12", "x"];
        let sha = quorate::script::sha1hex(script.as_bytes());
        let reply = match it.rng.below(10) {
            0 => it.ask(both, &eval("eval_ro", &script)),
            1 => {
                it.ask(both, &["script", "load", &script]);
                it.ask(both, &eval("evalsha", &sha))
            }
            2 => {
                ["multi", "append a 1"].iter().for_each(|line| drop(it.line(both, line)));
                it.ask(both, &eval("eval", &script));
                it.line(both, "mget a b c");
                it.note(&["exec", &script], both.each_mut().map(|wire| wire.ask(&["exec"]).unwrap()))
            }
            _ => it.ask(both, &eval("eval", &script)),
        };
        failed += u64::from(is_error(&reply));
    }
    println!("{} scripts, {failed} with an error", turns(2_500));
    assert!((turns(2_500) / 20..turns(2_500) / 2).contains(&failed));
    it.finish();
}

#[test]
fn script_command_replies_and_acl_errors_match_redis() {
    let Some(mut it) = Comparison::start() else { return };
    let mut both = it.connect(it.cluster.follower(), "2");
    let lines = "eval x; eval x y; eval x -1; eval x 2 a; evalsha x 0; evalsha SHA 0; script exists SHA x; eval return(1) 0;
        script exists SHA; evalsha_ro SHA 0; flushall; evalsha SHA 0; script flush x; script flush async; evalsha SHA 0;
        script; script x; script load; script exists; script kill; script kill x; eval #!lua 0; eval redis.call() 0;
        command getkeys eval x 1 a b; command getkeys eval x 0; unsubscribe; punsubscribe; sunsubscribe; publish a;
        watch a; set a 1; multi; eval redis.call('del','a') 0; exec; get a; multi; publish a b; pubsub numpat; exec;
        config set maxmemory 1; eval CALL 0 set a 2; eval CALL 0 get a; eval #!lua\nreturn(1) 0;
        eval redis.call('del','x')redis.call('set','a',3) 0; config set maxmemory 0; get a;
        acl setuser u on nopass +@all -del ~a* %R~r &news &x*; auth u x; eval CALL 0 get a; eval CALL 0 get b;
        eval CALL 0 del a; eval CALL 0 set r 1; eval CALL 1 r get r; eval_ro CALL 1 r get r; eval_ro CALL 0 get b;
        eval CALL 0 publish news 1; eval CALL 0 publish other 1; eval return(redis.acl_check_cmd('get','b')) 0;
        multi; eval CALL 0 set b 1; exec; publish other 1; spublish other 1; publish x1 1; subscribe news other;
        psubscribe x1*; ssubscribe other; psubscribe x*; get a; punsubscribe";
    for line in lines.split(';') {
        let line = line.replace("SHA", &quorate::script::sha1hex(b"return(1)").to_uppercase());
        it.line(&mut both, line.replace("CALL", "return(redis.call(unpack(ARGV)))").trim());
    }
    it.finish();
}

#[test]
fn random_pubsub_commands_deliver_the_same_messages_as_in_redis() {
    let Some(mut it) = Comparison::start() else { return };
    let (mut speaker, mut heard) = (it.connect(it.cluster.leader(), "2"), 0);
    let mut listeners = [1, 2, 3].map(|node| it.connect(node, "2"));
    for turn in 0..turns(600) {
        let [speech, line] = ["speaker", "listener"].map(|rule| draw(rule, &mut it.rng));
        let listener = &mut listeners[turn as usize % 3];
        it.line(&mut speaker, &speech);
        heard += it.hear(listener, &line, &speech);
        if line == "reset" && it.rng.chance(1, 2) {
            *listener = it.connect(1 + turn % 3, "3");
        }
    }
    println!("{heard} messages");
    assert!(heard > 100);
    it.finish();
}

#[test]
fn random_writes_emit_the_same_keyspace_events_as_in_redis() {
    let Some(mut it) = Comparison::start() else { return };
    let ([mut writer, mut listener], mut heard) =
        ([it.cluster.leader(), it.cluster.follower()].map(|node| it.connect(node, "2")), 0);
    it.line(&mut listener, "psubscribe __key*");
    for _ in 0..turns(600) {
        let line = draw("write", &mut it.rng);
        it.line(&mut writer, &line);
        heard += it.hear(&mut listener, "ping", &line);
    }
    println!("{heard} events");
    assert!(heard > 100);
    it.finish();
}
