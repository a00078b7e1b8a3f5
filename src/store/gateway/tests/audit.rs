//! Tests that a password in a mistyped command ends up neither in the audit log nor in a user name.

use super::Harness;
use crate::gateway::{Commands, UserFile};
use crate::internal::{Amendment, Catalog};

fn harness() -> Harness {
    let mut h = Harness::new();
    h.process.takes_orders = true;
    h
}

#[test]
fn audit_log_redacts_a_password_given_in_the_wrong_argument() {
    for (command, shown) in [
        ("acl setuser 'shop on >SECRET ~shop:*'", "ACL SETUSER shop (redacted)"),
        ("acl setuser >SECRET on", "ACL SETUSER >(redacted) on"),
        ("acl setuser shop>SECRET on", "ACL SETUSER shop>(redacted) on"),
        ("acl setuser #SECRET on", "ACL SETUSER #(redacted) on"),
        ("acl deluser shop <SECRET", "ACL DELUSER shop <(redacted)"),
        ("config set maxmemory '1gb requirepass SECRET'", "CONFIG SET maxmemory 1gb (redacted)"),
        (r#"acl deluser "a\x1b\"b""#, r#"ACL DELUSER a\x1b\"b"#),
    ] {
        let mut h = harness();
        h.say(format!("{command}\r\n"));
        assert_eq!(
            h.audit,
            [format!(r#"audit: allowed user="default" addr=10.9.9.9:4711 command="{shown}" after=40"#)]
        );
    }
    // A denied command is audited even if it is read-only, so its passwords must be redacted too.
    let mut h = harness();
    let users = UserFile::parse("user default on nopass\nuser >SECRET on nopass", &Commands::KEY_VALUE);
    h.process.access.set_file(users.unwrap());
    h.say("config get requirepass SECRET\r\nacl dryrun >SECRET get\r\nacl getuser >SECRET\r\n");
    h.say("auth SECRET shop\r\nhello 2 auth SECRET shop\r\nauth >SECRET x\r\nflushall\r\n");
    assert!(h.audit.len() == 6 && !h.audit.concat().contains("SECRET"), "{:#?}", h.audit);
    let twice = UserFile::parse("user >SECRET\nuser >SECRET", &Commands::KEY_VALUE).unwrap_err();
    assert_eq!(format!("{twice}"), "line 2: the user '>(redacted)' has a line already");
}

#[test]
fn acl_setuser_rejects_a_user_name_that_looks_like_a_password_rule() {
    let mut h = harness();
    for name in [">SECRET", "<SECRET", &format!("#{:064}", 0), &format!("!{:064}", 0)] {
        let said = h.say(format!("acl setuser {name} on\r\n"));
        assert!(said.starts_with("-ERR the user's name is missing"), "{name}: {said}");
    }
    assert_eq!(h.catalog, Catalog::default());
    assert_eq!(h.say("acl setuser #team on\r\n"), "+OK\r\n");
}

#[test]
fn existing_user_with_a_password_like_name_can_still_be_managed() {
    let mut h = harness();
    let mut amendment = Amendment::default();
    amendment.set(&h.catalog, b"user/>old", b"on nopass");
    h.outcome(&amendment.into_request());
    h.process.access.adopt(&h.catalog);
    assert_eq!(h.say("acl setuser >old off\r\nacl deluser >old\r\n"), "+OK\r\n:1\r\n");
}

#[test]
fn audit_log_records_only_wrong_passwords_while_the_node_is_loading() {
    let mut h = harness();
    h.say("acl setuser shop on >right\r\n");
    h.audit.clear();
    h.process.loading = true;
    for line in ["shard table", "config set maxmemory 1gb", "auth newcomer secret"] {
        assert!(h.say(format!("{line}\r\n")).starts_with("-LOADING"), "{line}");
    }
    assert_eq!(h.audit, [""; 0]);
    // The correct password would have been accepted even while loading. A wrong password may therefore be a
    // guess, and must be audited.
    assert!(h.say("auth shop wrong\r\n").starts_with("-LOADING"));
    assert!(matches!(&h.audit[..], [line] if line.starts_with("audit: denied user=\"shop\"")));
}
