"""Scripts that misbehave, and scripts through failovers."""

import time

import pytest
from nodes import Nodes, restored, until

LONG, MEMORY, MUCH = "takes too long", "needs too much memory", "writes and returns too much"
SPIN, BIG = "function() while true do end end", "local s = ('1'):rep(8e6)"
ENDLESS = [
    "while true do end",
    f"while true do pcall({SPIN}) end",
    f"while true do xpcall({SPIN}, {SPIN}) end",
    f"while true do coroutine.resume(coroutine.create({SPIN})) end",
    "local function f() pcall(f) pcall(f) end f()",
    "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(50)",
    "while true do redis.pcall('get', 'k') end",
    "return ('a'):rep(40):find(('a?'):rep(40) .. ('a'):rep(40))",
    "return ('a'):rep(1e5):gsub('.-.-.-b', '')",
    "for _ in ('('):rep(1e6):gmatch('%b()') do end",
    "loadstring('local a return ' .. ('a or '):rep(2e5) .. 'a')",
    f"{BIG} local t = {{}} for i = 1, 1e4 do t[i] = s end t[1] = s .. 1 while true do table.sort(t) end",
    f"{BIG} while true do s:upper() end",
    f"{BIG} while true do local _ = s .. 1 end",
    f"{BIG} while true do local _ = s + s end",
    "local s = 'x' while true do s = s .. s end",
    "local t = {} while true do t = {t} end",
    "return ('x'):rep(1e12)",
    "local t = {} t[1], t[2] = t, t return t",
    "local t = {} for _ = 1, 60 do t = {t, t} end return cjson.encode(t)",
    f"{BIG} for i = 1, 40 do redis.call('set', i, s) end",
    f"{BIG} redis.call('del', s)",
]


def test_a_script_that_meets_a_limit_has_done_nothing_and_the_leader_stays():
    with Nodes(3, "--election-timeout-ms=900", "--script-timeout-ms=300") as nodes:
        abort_all(nodes)


@pytest.mark.long
@pytest.mark.alone
def test_the_same_at_the_default_election_timeout():
    with Nodes(3, "--election-timeout-ms=150", "--script-timeout-ms=300") as nodes:
        abort_all(nodes)


def abort_all(nodes):
    leader = nodes.leader()
    client, term = nodes.connect(leader % 3 + 1), nodes.info(leader)["term"]
    errors = [f"-ERR the script {why}" for why in (LONG, MEMORY, MUCH, "meets a limit (key")]
    for script in ENDLESS:
        begun, reply = time.monotonic(), client("EVAL", f"redis.call('set', 'k', 1) {script}", 0)
        print(f"{1000 * (time.monotonic() - begun):4.0f} ms {reply:.34}: {script}")
        assert reply.startswith(tuple(errors)) and "nothing of it was done" in reply
        assert client("EVAL", "return redis.call('dbsize')", 0) == 0
    assert [client("MULTI"), client("SET k 1"), client("EVAL", ENDLESS[0], 0)] == ["+OK", "+QUEUED", "+QUEUED"]
    assert LONG in client("EXEC") and LONG in client("EVAL_RO", ENDLESS[0], 0) and client("DBSIZE") == 0
    client.socket.sendall(b'EVAL "while true do end" 0\r\n' * 8)
    assert all(LONG in client.reply() for _ in range(8))
    assert nodes.info(leader)["term"] == term
    assert [b"EVAL", ENDLESS[0].encode(), b"0"] in [entry[3] for entry in client("SLOWLOG GET")]


def test_a_script_reaches_nothing_outside_and_leaves_nothing_for_the_next():
    with Nodes(1, "--election-timeout-ms=1500") as nodes:
        client = nodes.connect()
        absent = "io debug package require dofile loadfile print newproxy getfenv setfenv"
        for name in absent.split():
            assert "nonexistent global" in client("EVAL", f"return loadstring('return {name}')()", 0)
        assert client("EVAL", "local t = {} for name in pairs(os) do t[#t + 1] = name end return t", 0) == [b"clock"]
        many = "local t = {} for i = 1, 7600 do t[i] = 'x' end local function f(...) %s(%s...) end f(unpack(t))"
        for script, error in [
            ("\x1bLua", "bytecode"),
            ("assert(loadstring('\\27Lua'))", "bytecode"),
            ("return ('').dump(pcall)", "attempt to call"),
            ("string.len = nil", "readonly"),
            ("table.insert(redis, 1)", "readonly"),
            ("rawset(cjson, 'encode', 1)", "readonly"),
            ("getmetatable('').__index.len = 1", "readonly"),
            ("setmetatable(_G, nil)", "readonly"),
            ("return unpack({}, -2^31, 2^31 - 1)", "too many results"),
            ("table.insert({}, -2^31, 1)", "out of bounds"),
            ("local function f() f() end f()", "stack overflow"),
            ("local function f() string.gsub('a', '.', f) end f()", "stack overflow"),
            ("return cjson.decode(('['):rep(9999))", "nested"),
            ("return cjson.decode('1 2')", "Expected the end"),
            ("return cmsgpack.unpack(('\\145'):rep(9999))", "nested"),
            ("return cmsgpack.unpack(('\\160'):rep(9999))", "values at once"),
            (many % ("redis.call", "'x', " * 230), "Unknown Redis command"),
            (
                "local function g(n) if n > 0 then string.gsub('a', '.', function() g(n - 1) end) else "
                + many % ("redis.call", "")
                + " end end g(60)",
                "stack overflow",
            ),
            ("-" * (1 << 20) + "x", "at most"),
        ]:
            assert error in client("EVAL", script, 0), script[:99]
        assert client("EVAL", "return string.len((''):rep(2^40)) + #redis", 0) == 0
        assert "panicked" not in nodes.whole_log(1)


def test_texts_and_replies_of_scripts_survive_a_failover_and_a_restore(tmp_path):
    with Nodes() as nodes:
        old = nodes.leader()
        client, script = nodes.connect(old % 3 + 1), "return {redis.call('incr', KEYS[1]), math.random(1e9)}"
        once = f"ONCE {client('SESSION OPEN')} 1 0"
        first, sha = client(f"{once} EVAL", script, 1, "n"), client("EVAL return(redis.sha1hex(ARGV[1])) 0", script)
        nodes.kill(old)
        nodes.leader()
        assert client(f"{once} EVAL", script, 1, "n") == first and client("EVALSHA", sha, 1, "n")[0] == 2
        nodes.start(old)
        nodes.digest()
        nodes.run("snapshot", "save", tmp_path / "b")
    with restored(tmp_path / "b", 1) as nodes:
        assert nodes.connect()("EVALSHA", sha, 1, "n")[0] == 3


def test_the_rights_of_a_user_whom_only_a_follower_knows_bind_the_leader(tmp_path):
    (tmp_path / "users").write_text("user app on >secret ~app:* +@all\n")
    with Nodes() as nodes:
        follower = nodes.leader() % 3 + 1
        nodes.stop(follower)
        nodes.start(follower, f"--aclfile={tmp_path}/users")
        nodes.ready(follower)
        app, call = nodes.connect(follower, "app secret"), "EVAL return(redis.call(unpack(ARGV))) 0"
        assert app(f"{call} SET app:1 v") == "+OK" and "access a channel" in app(f"{call} PUBLISH news 1")
        assert "access a key" in app(f"ONCE {app('SESSION OPEN')} 1 0 {call} SET other v")
        assert app("READONLY") == "+OK"
        until(lambda: app("EVAL_RO return(redis.call('get','app:1')) 0") == b"v")
        assert "access a key" in app("EVAL_RO return(redis.call('get','other')) 0")
