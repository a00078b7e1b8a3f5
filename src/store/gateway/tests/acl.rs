//! Tests of logins, ACL permissions and changes of users. The tests in `driver/tests/compare` compare the ACL
//! rules with those of a real redis-server.

use super::Harness;
use crate::gateway::{Commands, Connection, Event, Push, Settings, UserFile};
use crate::internal::Catalog;
use crate::internal::Owner;
use crate::redis::pubsub::{Delivery, Message, Scope, Topic};
use crate::replica::{Outcome, Request};

const NOAUTH: &str = "-NOAUTH Authentication required.|";
const NO_KEY: &str = "NOPERM No permissions to access a key|";

impl Harness {
    fn raised(file: &str) -> Self {
        let mut harness = Self::new();
        harness.process.takes_orders = true;
        harness.load(file);
        harness
    }

    fn load(&self, file: &str) {
        self.process.access.set_file(UserFile::parse(file, &Commands::KEY_VALUE).unwrap());
    }

    /// Sends `commands`, which are separated by `;`, as one pipeline. Returns the replies with each line ending
    /// replaced by `|`.
    fn run(&mut self, commands: &str) -> String {
        self.say(commands.replace(';', "\r\n") + "\r\n").replace("\r\n", "|")
    }

    fn reconnect(&mut self) {
        (self.connection, self.closed) =
            (Connection::new(5, "10.9.9.9:4711", self.now, &Settings::default()), false);
    }
}

#[test]
fn unauthenticated_commands_are_rejected_without_side_effects() {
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
fn strict_size_and_time_limits_apply_only_until_the_client_logs_in() {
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
fn acl_rules_apply_inside_transactions_and_exactly_once_commands() {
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
fn acl_setuser_on_a_lagging_node_preserves_earlier_changes() {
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
fn deleting_a_user_closes_its_connection_even_if_the_user_is_recreated() {
    for deletes in [false, true] {
        let mut h = Harness::raised("");
        assert_eq!(h.run("acl setuser app on >leaked +get;auth app leaked"), "+OK|+OK|");
        for rules in [&b""[..], b"on nopass ~* +@all"].into_iter().skip(usize::from(!deletes)) {
            let mut amendment = crate::internal::Amendment::default();
            amendment.set(&h.catalog, b"user/app", rules);
            h.outcome(&amendment.into_request());
        }
        h.process.access.adopt(&h.catalog);
        assert_eq!((&h.run("get secret")[..], h.closed), if deletes { ("", true) } else { ("$-1|", false) });
    }
}

#[test]
fn follower_ends_the_requests_of_a_user_who_has_lost_permissions() {
    let changes = [
        ("", true),
        ("on >p ~other +get +set", true),
        ("on >p ~k +get", true),
        ("on >p ~k +get +set -get", true),
        ("on >p >q ~k +get +set", false),
        ("on >p ~k ~more +get +set +del", false),
        ("on >p ~* +@all", false),
    ];
    for ((rules, is_revoked), command) in changes.into_iter().flat_map(|it| [(it, "get k"), (it, "set k v")])
    {
        let mut h = Harness::raised("");
        assert_eq!(h.run("set k secret;acl setuser app on >p ~k +get +set;auth app p"), "+OK|+OK|+OK|");
        h.process.node.leads = false;
        h.feed(format!("{command}\r\n").as_bytes());
        let mut amendment = crate::internal::Amendment::default();
        amendment.set(&h.catalog, b"user/app", rules.as_bytes());
        h.outcome(&amendment.into_request());
        h.process.access.adopt(&h.catalog);
        h.settle();
        assert_eq!((h.is_revoked, h.closed), (is_revoked, is_revoked), "{rules}: {command}");
        assert_eq!(h.text().contains("secret"), command == "get k" && !is_revoked, "{rules}");
    }
}

/// Returns a follower that has the user `app` with the password `old`, and a new connection.
fn follower_with_app() -> Harness {
    let mut h = Harness::raised("");
    assert_eq!(h.run("set k secret;acl setuser app on >old ~* +@all"), "+OK|+OK|");
    h.process.node.leads = false;
    h.reconnect();
    h
}

/// Lets the follower apply new `rules` for the user in `record`, and then answers its requests.
fn apply_rules(h: &mut Harness, record: &str, rules: &str) {
    let mut amendment = crate::internal::Amendment::default();
    amendment.set(&h.catalog, record.as_bytes(), rules.as_bytes());
    h.outcome(&amendment.into_request());
    h.process.access.adopt(&h.catalog);
    h.step(Event::Wake);
    h.settle();
}

#[test]
fn login_at_a_lagging_follower_ends_when_the_follower_learns_that_the_password_was_old() {
    fn test() {
        for rules in ["on >new ~* +@all", "off >old ~* +@all"] {
            for commands in ["", "get k", "set k v", "blpop jobs 0", "acl setuser app on >old"] {
                let mut h = follower_with_app();
                h.feed(format!("auth app old\r\n{commands}\r\n").as_bytes());
                apply_rules(&mut h, "user/app", rules);
                assert_eq!((h.closed, h.is_revoked), (true, !commands.is_empty()), "{rules}: {commands}");
                assert!(!h.text().contains("secret"));
            }
        }
    }
    test();
    quorate_core::internal::planted::assert_fails("old-password-logs-in", test);
}

#[test]
fn confirmed_login_outlives_its_password() {
    for (loses_barrier, commands, stays) in
        [(false, "ping", true), (true, "ping", false), (true, "get k", true)]
    {
        let mut h = follower_with_app();
        h.feed(b"auth app old\r\n");
        assert_eq!(h.text(), "+OK\r\n", "a login waits for no other node");
        if loses_barrier {
            h.answer(Outcome::Refused(crate::replica::Refused::NoLeader));
        }
        h.run(commands);
        apply_rules(&mut h, "user/app", "on >new ~* +@all");
        assert_eq!(h.closed, !stays, "{commands}");
    }
}

#[test]
fn barrier_confirms_no_later_login() {
    let mut h = follower_with_app();
    h.feed(b"auth app old\r\nauth app old\r\nauth app old\r\n");
    assert_eq!(h.requests.len(), 1);
    h.answer(Outcome::Applied(1));
    assert_eq!(h.requests.len(), 1);
    apply_rules(&mut h, "user/app", "on >new ~* +@all");
    assert!(h.closed);
}

#[test]
fn first_password_reaches_a_new_connection_at_a_lagging_follower() {
    for (commands, expected) in [("ping", NOAUTH), ("get k", "+PONG|")] {
        let mut h = follower_with_app();
        h.run(commands);
        apply_rules(&mut h, "user/default", "on >new ~* +@all");
        assert_eq!(h.run("ping"), expected);
    }
    let mut h = follower_with_app();
    assert_eq!(h.run("config set requirepass new;ping"), "+OK|+PONG|");
}

#[test]
fn joining_node_accepts_admin_commands_only_from_aclfile_users() {
    let mut h = Harness::raised("user admin on >p +@all");
    h.process.node.lacks_users = true;
    for command in ["config set maxclients 5", "client kill type normal", "auth app p"] {
        assert!(h.run(command).starts_with("-LOADING"), "{command}");
    }
    assert_eq!(h.run("ping;auth admin p;acl log reset"), "+PONG|+OK|+OK|");
}

#[test]
fn client_must_log_in_again_if_its_node_had_outdated_passwords() {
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

/// Regression test: a monitor that had connected to an empty node without a password kept running after the node
/// had repaired itself and learnt the password.
#[test]
fn monitor_is_closed_if_its_client_must_log_in_again() {
    let mut h = Harness::raised("");
    assert_eq!(h.run("config set requirepass p"), "+OK|");
    h.connection.modes.is_monitor = true;
    h.process.access.caught_up();
    h.step(Event::Wake);
    assert!(h.closed);
}

#[test]
fn passwords_never_appear_in_requests_errors_or_audit_lines() {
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
fn cluster_management_commands_require_the_admin_acl_category() {
    let mut h = Harness::raised("user default on nopass ~* +@all -@admin");
    for command in
        ["member remove 2", "member list", "transfer", "upgrade", "snapshot open", "snapshot read 1 0 1"]
    {
        assert!(h.run(command).starts_with("-NOPERM"), "{command}");
    }
    assert_eq!(h.audit.len(), 6);
}

#[test]
fn acl_changes_are_refused_for_aclfile_users() {
    let mut h = Harness::raised("user root on >p");
    assert!(h.run("acl deluser root").contains("is set in this node's aclfile"));
    assert_eq!(h.catalog, Catalog::default());
}

#[test]
fn different_users_cannot_share_a_session() {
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
fn aclfile_errors_give_the_line_number_and_hide_passwords() {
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
fn aclfile_of_newer_redis_is_accepted_unless_it_restricts_databases() {
    let mut h = Harness::raised(
        "user default on nopass sanitize-payload ~a &* alldbs +@all -@array -waitaof (~b alldbs -@all +get)",
    );
    assert_eq!(h.run("get a;get b;set b 1"), format!("$-1|$-1|-{NO_KEY}"));
    for rule in ["db=1,2", "resetdbs", "(+get db=0)"] {
        let said = UserFile::parse(&format!("user u {rule}"), &Commands::KEY_VALUE).unwrap_err().to_string();
        assert_eq!(said, "line 1: 'db=' and 'resetdbs': Permissions cannot be limited to databases");
    }
}

/// Returns a harness at the newest cluster version, whose connection is logged in as `default` with the ACL
/// rules `rules`.
fn with_rules(rules: &str) -> Harness {
    let mut h = Harness::raised(&format!("user default on nopass {rules}"));
    h.process.delivers = true;
    h
}

#[test]
fn xreadgroup_checks_key_permissions_despite_ambiguous_arguments() {
    let mut h = with_rules("~s* +@all");
    for options in ["count 1 group g streams", "count 1 group streams s", "group g c group g streams"] {
        assert_eq!(h.run(&format!("xreadgroup {options} streams log >")), format!("-{NO_KEY}"), "{options}");
    }
}

#[test]
fn revoking_permissions_ends_a_blocked_blpop_and_closes_a_monitor() {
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
fn sentinel_user_receives_only_sentinel_messages_from_psubscribe() {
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
        assert_eq!(h.run("auth shop any;session kill user shop"), "+OK|+OK|", "{rules}");
        for line in ["session kill all", "session kill user default"] {
            assert_eq!(h.run(line).starts_with("-NOPERM"), !is_admin, "{rules}: {line}");
            assert_eq!(h.audit.last().unwrap().starts_with("audit: denied"), !is_admin, "{rules}: {line}");
        }
        // Only the replicated state knows who owns a session id, so the request must name the user on whose
        // behalf it acts.
        h.feed(b"session kill id 7\r\n");
        let owner = if is_admin { Owner::ANYBODY } else { h.connection.login.owner() };
        assert_eq!(h.requests[0].2, owner.sign(Request::CloseSession { session: owner.claim(7) }), "{rules}");
    }
}
