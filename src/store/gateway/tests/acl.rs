//! Logins, rights, and changes of users. `driver/tests/compare` holds the rules against redis-server.

use super::Harness;
use crate::gateway::{Commands, Connection, Event, Push, Settings, UserFile};
use crate::pubsub::{Delivery, Message, Scope, Topic};
use crate::raft::Version;
use crate::replica::{Catalog, Outcome, Owner, Request};

const NOAUTH: &str = "-NOAUTH Authentication required.|";
const NO_KEY: &str = "NOPERM No permissions to access a key|";

impl Harness {
    fn raised(file: &str) -> Self {
        let mut harness = Self::new();
        (harness.process.version, harness.process.takes_orders) = (Version::new(Catalog::SINCE, 0), true);
        harness.load(file);
        harness
    }

    fn load(&self, file: &str) {
        self.process.access.set_file(UserFile::parse(file, &Commands::KEY_VALUE).unwrap());
    }

    /// Sends commands in one piece. `;` separates them, and `|` the lines of the replies.
    fn run(&mut self, commands: &str) -> String {
        self.say(commands.replace(';', "\r\n") + "\r\n").replace("\r\n", "|")
    }

    fn reconnect(&mut self) {
        (self.connection, self.closed) =
            (Connection::new(5, "10.9.9.9:4711", self.now, &Settings::default()), false);
    }
}

#[test]
fn without_a_login_no_command_reaches_the_node_or_the_driver() {
    let mut h = Harness::raised("user default on >p ~* +@all");
    let names = Commands::KEY_VALUE.offered_with_subcommands().map(|spec| spec.name.replace('|', " "));
    for name in names.filter(|name| name != "quit" && name != "reset") {
        for count in 0..6 {
            h.feed(format!("{name}{}\r\n", " 2".repeat(count)).as_bytes());
            assert!(h.text().starts_with('-') && h.requests.is_empty(), "{name}");
        }
    }
    assert_eq!((h.lists, h.snapshots), (0, 0));
    assert_eq!(h.run("get k;auth p;get k;reset;get k"), format!("{NOAUTH}+OK|$-1|+RESET|{NOAUTH}"));
}

#[test]
fn limits_are_small_until_the_login_and_not_after_it() {
    let mut h = Harness::raised("user default on >p ~* +@all");
    let long = format!("*3;$3;set;$1;k;$20000;{}", "v".repeat(20_000));
    assert_eq!(h.run(&format!("auth p;{long}")), "+OK|+OK|");
    for (request, what) in [(&*long, "bulk"), ("*11", "multibulk")] {
        h.reconnect();
        assert_eq!(
            (h.run(request), h.closed),
            (format!("-ERR Protocol error: unauthenticated {what} length|"), true)
        );
    }
    h.reconnect();
    h.feed(&b"ping\r\n".repeat(2_000));
    assert!(h.text().len() < 17_000);
    h.reconnect();
    h.run("ping");
    h.now.mono += 59_000_000;
    h.run("reset");
    h.now.mono += 1_000_000;
    h.step(Event::Wake);
    assert!(h.closed, "commands do not prolong the time to log in");
}

#[test]
fn what_once_and_multi_run_is_judged_as_if_sent_alone() {
    let mut h = Harness::raised("user app on nopass ~a* %W~w +@all -flushall");
    assert_eq!(h.run("auth app x;once 1 1 0 set a 1;once 1 2 0 set b 1"), format!("+OK|+OK|-{NO_KEY}"));
    assert!(h.run("once 1 2 0 flushall").contains("run the 'flushall' command"));
    assert_eq!(
        h.run("set w get;set w 1 ifeq 2;delex w ifne 2;delex w"),
        format!("+OK|-{NO_KEY}-{NO_KEY}:1|")
    );
    let aborted = "-EXECABORT Transaction discarded because of";
    assert_eq!(
        h.run("multi;set a 2;get b;exec"),
        format!("+OK|+QUEUED|-{NO_KEY}{aborted} previous errors.|")
    );
    for (keys, exec, expected) in [
        ("~a", "exec", format!("{aborted}: {NO_KEY}$1|1|")),
        ("~a", "once 1 3 0 exec", format!("{aborted}: {NO_KEY}$1|1|")),
        ("~*", "exec", "*2|+OK|+OK|$1|3|".into()),
    ] {
        h.load("user app on nopass ~a* +@all");
        h.run("multi;set a 3;set ab 3");
        h.load(&format!("user app on nopass {keys} +@all"));
        assert_eq!(h.run(&format!("{exec};get a")), expected);
    }
}

#[test]
fn a_change_holds_for_the_next_command_and_builds_on_what_this_node_has_missed() {
    let mut h = Harness::raised("");
    assert_eq!(h.run("acl setuser u on >old +get;auth u old;reset"), "+OK|+OK|+RESET|");
    for rules in ["~k >new", "<old"] {
        h.process.access = Default::default();
        assert_eq!(h.run(&format!("acl setuser u {rules}")), "+OK|");
    }
    assert!(h.run("auth u old").starts_with("-WRONGPASS"));
    assert_eq!(h.run("auth u new;get k;reset;acl setuser u +acl;auth u new"), "+OK|$-1|+RESET|+OK|+OK|");
    assert_eq!((h.run("acl deluser u u nobody;get k"), h.closed), (":1|".into(), true));
}

#[test]
fn a_login_ends_with_its_user_although_a_namesake_follows_in_the_same_step() {
    for deletes in [false, true] {
        let mut h = Harness::raised("");
        h.process.version = Version::new(6, 0);
        assert_eq!(h.run("acl setuser app on >leaked +get;auth app leaked"), "+OK|+OK|");
        for rules in [&b""[..], b"on nopass ~* +@all"].into_iter().skip(usize::from(!deletes)) {
            let mut amendment = crate::replica::Amendment::default();
            amendment.set(&h.catalog, b"user/app", rules);
            h.outcome(&amendment.into_request());
        }
        h.process.access.adopt(&h.catalog);
        assert_eq!((&h.run("get secret")[..], h.closed), if deletes { ("", true) } else { ("$-1|", false) });
    }
}

#[test]
fn a_node_that_waits_to_be_added_takes_orders_only_from_users_of_its_file() {
    let mut h = Harness::raised("user admin on >p +@all");
    h.process.node.lacks_users = true;
    for command in ["config set maxclients 5", "client kill type normal", "auth app p"] {
        assert!(h.run(command).starts_with("-LOADING"), "{command}");
    }
    assert_eq!(h.run("ping;auth admin p;acl log reset"), "+PONG|+OK|+OK|");
}

#[test]
fn a_login_outlasts_a_new_password_unless_the_node_had_missed_it() {
    let mut h = Harness::raised("");
    assert_eq!(h.run("config set requirepass p;ping"), "+OK|+PONG|");
    h.process.loading = true;
    for command in ["get k", "acl list", "client kill type normal", "snapshot open stale", "auth newer"] {
        assert!(h.run(command).starts_with("-LOADING"), "{command}");
    }
    h.process.loading = false;
    h.process.access.caught_up();
    assert_eq!(h.run("ping;auth p"), format!("{NOAUTH}+OK|"));
    h.process.access.caught_up();
    assert_eq!(h.run("config set requirepass q"), "+OK|");
    h.process.access.caught_up();
    assert_eq!((h.run("ping"), h.closed), (String::new(), true));
}

#[test]
fn no_password_is_in_a_request_an_error_or_an_audit_line() {
    let mut h = Harness::raised("");
    let rules =
        ["on >SECRET", "<SECRET2", "#SECRET", "!SECRET", "(>SECRET)", "(+get >SECRET)", "'on >SECRET'"];
    let others = [
        "auth u SECRET3",
        "hello 3 auth u SECRET3",
        "once 1 1 0 auth SECRET",
        "once 1 1 0 acl setuser u SECRET",
        "config set requirepas SECRET",
        "config set timeout requirepass SECRET",
        "config set requirepass SECRET",
        "acl log",
    ];
    for command in
        rules.map(|rule| format!("acl setuser u {rule}")).into_iter().chain(others.map(String::from))
    {
        h.feed(format!("{command}\r\n").as_bytes());
        let requests = format!("{:?}", h.requests);
        h.settle();
        let all = format!("{requests} {} {:?}", h.text(), h.audit);
        assert!(!all.contains("SECRET"), "{all}");
    }
    assert_eq!(
        h.audit[0],
        r#"audit: allowed user="default" addr=10.9.9.9:4711 command="ACL SETUSER u on >(redacted)" after=40"#
    );
    h.audit.clear();
    h.run(r#"auth "a\n\"b" x;config get save;set k v;flushall"#);
    let expected = [
        r#"audit: denied user="(redacted)" addr=10.9.9.9:4711 command="AUTH" after=40"#,
        r#"audit: allowed user="default" addr=10.9.9.9:4711 command="FLUSHALL" after=40"#,
    ];
    assert_eq!(h.audit, expected);
}

#[test]
fn the_commands_of_operators_are_admin() {
    let mut h = Harness::raised("user default on nopass ~* +@all -@admin");
    for command in
        ["member remove 2", "member list", "transfer", "upgrade", "snapshot open", "snapshot read 1 0 1"]
    {
        assert!(h.run(command).starts_with("-NOPERM"), "{command}");
    }
    assert_eq!(h.audit.len(), 6);
}

#[test]
fn the_file_wins_and_the_log_needs_the_upgrade() {
    let mut h = Harness::raised("user root on >p");
    assert!(h.run("acl deluser root").contains("is set in this node's aclfile"));
    h.process.version = Version::new(3, 0);
    assert!(h.run("acl setuser u").starts_with("-ERR ACL SETUSER needs cluster version 4: upgrade"));
    assert_eq!(h.run("config set save '' maxmemory 0 maxmemory-policy noeviction"), "+OK|");
    assert_eq!(h.catalog, Catalog::default());
}

#[test]
fn each_user_names_its_own_sessions() {
    let mut h = Harness::raised("user a on nopass ~* +@all\nuser b on nopass ~* +@all");
    let [a, b] = ["a", "b"].map(|user| {
        h.feed(
            format!(
                "auth {user} x\nsession open n\nonce 7 1 0 del k\nmulti\nonce 7 2 0 exec\nsession close 7\n"
            )
            .as_bytes(),
        );
        h.requests.drain(..).map(|(_, _, request)| request).collect::<Vec<Request>>()
    });
    assert!(a.len() == 4 && a.iter().zip(&b).all(|(a, b)| a != b), "{a:?}");
}

#[test]
fn a_wrong_file_is_refused_by_line_and_without_passwords() {
    for (text, expected) in [
        ("# users\n\nuser a on SECRET", "line 3: a word is not a rule"),
        ("user a -debug -client|pause\nUSER a", "line 2: the user 'a' has a line already"),
        ("user a >SECRET +foo", "line 1: '+foo': Unknown command"),
        ("requirepass SECRET", "line 1: a line has the form"),
    ] {
        let said = UserFile::parse(text, &Commands::KEY_VALUE).unwrap_err().to_string();
        assert!(said.starts_with(expected) && !said.contains("SECRET"), "{said}");
    }
}

#[test]
fn files_of_later_servers_are_read_unless_they_limit_databases() {
    let mut h = Harness::raised(
        "user default on nopass sanitize-payload ~a &* alldbs +@all -@array -waitaof (~b alldbs -@all +get)",
    );
    assert_eq!(h.run("get a;get b;set b 1"), format!("$-1|$-1|-{NO_KEY}"));
    for rule in ["db=1,2", "resetdbs", "(+get db=0)"] {
        let said = UserFile::parse(&format!("user u {rule}"), &Commands::KEY_VALUE).unwrap_err().to_string();
        assert_eq!(said, "line 1: 'db=' and 'resetdbs': Permissions cannot be limited to databases");
    }
}

#[test]
fn a_change_waits_for_the_raise_of_a_new_cluster() {
    let mut h = Harness::new();
    h.feed(b"acl setuser u\r\n");
    h.answer(crate::replica::Outcome::Applied(2));
    h.process.version = Version::new(Catalog::SINCE, 0);
    assert_eq!(h.run("acl users"), "+OK|*2|$7|default|$1|u|");
}

/// A connection of `default` with these rules, in a cluster of the newest version.
fn with_rules(rules: &str) -> Harness {
    let mut h = Harness::raised(&format!("user default on nopass {rules}"));
    (h.process.version, h.process.delivers) = (Version::new(7, 2), true);
    h
}

#[test]
fn a_consumer_named_streams_does_not_move_the_check_of_keys() {
    let mut h = with_rules("~s* +@all");
    for options in ["count 1 group g streams", "count 1 group streams s", "group g c group g streams"] {
        assert_eq!(h.run(&format!("xreadgroup {options} streams log >")), format!("-{NO_KEY}"), "{options}");
    }
}

#[test]
fn a_waiter_and_a_monitor_end_with_their_rights() {
    let mut h = with_rules("~* +@all");
    h.feed(b"BLPOP jobs 0\r\n");
    for (keys, unblocks) in [("~j*", 0), ("~other", 1)] {
        h.load(&format!("user default on nopass {keys} +@all"));
        h.step(Event::Wake);
        assert_eq!(h.unblocks, unblocks);
    }
    h.answer(Outcome::Reply("".into()));
    assert_eq!(h.run("ping"), format!("-{NO_KEY}+PONG|"));
    h.connection.modes.is_monitor = true;
    h.load("user default on nopass +@all -monitor");
    h.step(Event::Wake);
    assert!(h.closed);
}

#[test]
fn a_user_for_sentinels_listens_as_libraries_do_and_hears_no_application() {
    let mut h = with_rules("+subscribe +psubscribe &+switch-master");
    assert!(h.run("subscribe +switch-master +replica-reconf-done;psubscribe *").ends_with("|*|:3|"));
    assert!(h.run("psubscribe o*").starts_with("-NOPERM"));
    for (channel, is_heard) in [("+switch-master", true), ("orders", false)] {
        let message = Message { channel: Topic::new(Scope::Channel, channel.as_bytes()), payload: "".into() };
        let push = Push::new(Delivery::new(9, Topic::new(Scope::Pattern, b"*"), message));
        assert!(h.connection.deliver(h.now, &push));
        assert_eq!(h.text().contains(channel), is_heard);
    }
}

#[test]
fn only_an_administrator_kills_the_sessions_of_other_users() {
    for (rules, is_admin) in [
        ("+@read +@write", false),
        ("+@slow", false),
        ("+session", false),
        ("+@all -@admin +@write", false),
        ("+@all -@dangerous +session", false),
        ("+@all", true),
        ("+@admin", true),
        ("+session|kill", true),
        ("+@write (+@dangerous)", true),
    ] {
        let mut h = Harness::raised(&format!("user default on nopass\nuser shop on nopass {rules}"));
        h.process.version = Version::new(6, 0);
        assert_eq!(h.run("auth shop any;session kill user shop"), "+OK|+OK|", "{rules}");
        for line in ["session kill all", "session kill user default"] {
            assert_eq!(h.run(line).starts_with("-NOPERM"), !is_admin, "{rules}: {line}");
            assert_eq!(h.audit.last().unwrap().starts_with("audit: denied"), !is_admin, "{rules}: {line}");
        }
        // Only the log knows whose session an id is, so the request says on whose behalf it acts.
        h.feed(b"session kill id 7\r\n");
        let owner = if is_admin { Owner::ANYBODY } else { h.connection.login.owner(&h.process) };
        assert_eq!(h.requests[0].2, owner.sign(Request::CloseSession { session: owner.claim(7) }), "{rules}");
    }
}
