//! The handlers of CLIENT TRACKING, CLIENT CACHING and CLIENT TRACKINGINFO, which configure client-side
//! caching. Their command specs are in `client.rs`.

use alloc::boxed::Box;
use alloc::format;

use bytes::Bytes;

use crate::command::CommandError;
use crate::gateway::connection::{Connection, Response, Step, Tracking};
use crate::gateway::reply::{NO_DRIVER, Reply};
use crate::gateway::server::{Answer, answer, argument, ok, rest};
use crate::redis::resp::{parse_integer, write};

/// The maximum number of key prefixes that one connection may track. `MAX_PREFIX` is the maximum length of each
/// prefix, in bytes.
const MAX_PREFIXES: usize = 256;
const MAX_PREFIX: usize = 1024;

pub(in crate::gateway::server) fn tracking(
    connection: &mut Connection,
    arguments: &[Bytes],
    step: &mut Step<'_>,
) -> Answer {
    let (mut new, mut options) = (Box::<Tracking>::default(), rest(arguments, 3));
    let (mut broadcasts, mut opts_in, mut opts_out) = (false, false, false);
    while let Some(option) = options.split_off_first() {
        let mut value = || options.split_off_first().ok_or(CommandError::Syntax);
        match &option.to_ascii_lowercase()[..] {
            b"bcast" => broadcasts = true,
            b"optin" => opts_in = true,
            b"optout" => opts_out = true,
            b"noloop" => new.skips_own = true,
            b"prefix" => new.prefixes.push(Bytes::copy_from_slice(value()?)),
            b"redirect" if new.redirect.is_some() => {
                return Err(Reply::error("ERR A client can only redirect to a single other client"));
            }
            b"redirect" => {
                new.redirect = Some(parse_integer(value()?).ok_or(CommandError::NotInteger)?.cast_unsigned())
            }
            _ => return Err(CommandError::Syntax.into()),
        }
    }
    match &argument(arguments, 2).to_ascii_lowercase()[..] {
        b"on" if !step.context.process.relays => return Err(Reply::error(NO_DRIVER)),
        b"on" => {
            complete(&mut new, connection.tracking.as_deref(), broadcasts, [opts_in, opts_out])?;
            match new.redirect {
                Some(to) => return Ok(Response::Redirect(to, new)),
                None => connection.track(Some(new), step),
            }
        }
        b"off" => connection.track(None, step),
        _ => return Err(CommandError::Syntax.into()),
    }
    ok()
}

/// Checks that the `new` tracking options are compatible with each other and with the connection's `old`
/// options, and merges the old prefixes into `new`.
fn complete(
    new: &mut Tracking,
    old: Option<&Tracking>,
    broadcasts: bool,
    [opts_in, opts_out]: [bool; 2],
) -> Result<(), Reply> {
    const SWITCH: &str =
        "before disabling tracking for this client, and then re-enabling it with a different mode.";
    let check = |is_wrong: bool, text: &str| {
        if is_wrong { Err(Reply::error(&format!("ERR {text}"))) } else { Ok(()) }
    };
    let known = old.map_or(&[][..], |old| &old.prefixes);
    new.opts_in = (opts_in || opts_out).then_some(opts_in);
    check(!broadcasts && !new.prefixes.is_empty(), "PREFIX option requires BCAST mode to be enabled")?;
    check(
        old.is_some() && known.is_empty() == broadcasts,
        &format!("You can't switch BCAST mode on/off {SWITCH}"),
    )?;
    check(broadcasts && new.opts_in.is_some(), "OPTIN and OPTOUT are not compatible with BCAST")?;
    check(opts_in && opts_out, "You can't specify both OPTIN mode and OPTOUT mode")?;
    let switches = new.opts_in.is_some() && old.is_some_and(|old| old.opts_in == Some(opts_out));
    check(switches, &format!("You can't switch OPTIN/OPTOUT mode {SWITCH}"))?;
    let is_too_much = known.len() + new.prefixes.len() > MAX_PREFIXES
        || new.prefixes.iter().any(|it| it.len() > MAX_PREFIX);
    check(is_too_much, "a connection tracks at most 256 prefixes of 1024 bytes each")?;
    for (at, prefix) in new.prefixes.iter().enumerate() {
        for (which, others) in [("an existing", known), ("another provided", &new.prefixes[at + 1..])] {
            if let Some(other) = others.iter().find(|it| it.starts_with(prefix) || prefix.starts_with(it)) {
                let [prefix, other] = [prefix, other].map(|it| it.escape_ascii());
                let rule = "Prefixes for a single client must not overlap.";
                return check(
                    true,
                    &format!("Prefix '{prefix}' overlaps with {which} prefix '{other}'. {rule}"),
                );
            }
        }
    }
    new.prefixes.extend((broadcasts && new.prefixes.is_empty()).then(Bytes::new));
    new.prefixes.extend_from_slice(known);
    new.prefixes.sort_unstable();
    new.prefixes.dedup();
    Ok(())
}

pub(in crate::gateway::server) fn caching(
    connection: &mut Connection,
    arguments: &[Bytes],
    _: &mut Step<'_>,
) -> Answer {
    const OFF: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT \
        mode enabled";
    let tracking = connection.tracking.as_mut().ok_or_else(|| Reply::error(OFF))?;
    let (opts_in, arg, mode) = match &argument(arguments, 2).to_ascii_lowercase()[..] {
        b"yes" => (true, "YES", "OPTIN"),
        b"no" => (false, "NO", "OPTOUT"),
        _ => return Err(CommandError::Syntax.into()),
    };
    if tracking.opts_in != Some(opts_in) {
        return Err(Reply::error(&format!(
            "ERR CLIENT CACHING {arg} is only valid when tracking is enabled in {mode} mode."
        )));
    }
    tracking.makes_exception = true;
    ok()
}

pub(in crate::gateway::server) fn info(connection: &mut Connection, _: &[Bytes], _: &mut Step<'_>) -> Answer {
    let off = Tracking::default();
    let it = connection.tracking.as_deref().unwrap_or(&off);
    let flags = [
        (if connection.tracking.is_some() { "on" } else { "off" }, true),
        ("bcast", !it.prefixes.is_empty()),
        ("optin", it.opts_in == Some(true)),
        ("optout", it.opts_in == Some(false)),
        (if it.opts_in == Some(true) { "caching-yes" } else { "caching-no" }, it.makes_exception),
        ("noloop", it.skips_own),
        ("broken_redirect", it.is_broken),
    ];
    let flags = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag));
    answer(Reply::of(|out| {
        write::map(out, 3);
        write::bulk(out, b"flags");
        write::set(out, flags.clone().count());
        flags.for_each(|flag| write::bulk(out, flag.as_bytes()));
        write::bulk(out, b"redirect");
        write::integer(out, connection.redirect());
        write::bulk(out, b"prefixes");
        write::request(out, &it.prefixes);
    }))
}
