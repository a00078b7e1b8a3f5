//! Changes the catalog, the cluster's replicated table of users and settings, for ACL SETUSER, ACL DELUSER,
//! CONFIG SET and MEMBER PRIORITY.
//!
//! A change is a compare-and-swap. The gateway computes the new records from the catalog that it knows, and
//! sends them on the condition that the old records are unchanged. Each reply contains the committed catalog.
//! After a conflict, the gateway recomputes the records from that catalog and tries again. After success, the
//! change is in effect on this node before the client gets its reply.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::gateway::acl::{Rule, User, record_of};
use crate::gateway::connection::{Continuation, DriverRequest, Kind, NodeRequest};
use crate::gateway::process::Process;
use crate::gateway::reply::Reply;
use crate::internal::{Amended, Amendment, Catalog};
use crate::raft::{DEFAULT_PRIORITY, NodeId, Priority};
use crate::replica::{Outcome, Request};

/// The maximum number of attempts for a change that keeps conflicting with concurrent changes of the same
/// records.
const MAX_TRIES: u32 = 16;

/// A change to one record of the catalog (the replicated users and settings).
#[derive(Debug)]
pub(crate) enum Edit {
    User(Vec<u8>, Vec<Rule>),
    DeleteUser(Vec<u8>),
    Setting(&'static [u8], String),
    Priority(NodeId, Priority),
}

/// The state of a pending command that changes replicated users or settings.
#[derive(Debug)]
pub(crate) struct Editing {
    edits: Vec<Edit>,
    /// The reply for the client if the pending amendment succeeds. `None` while no amendment is pending, as
    /// when this node is catching up.
    reply: Option<Reply>,
    tries: u32,
    /// Whether `acl-pubsub-default` is `allchannels`, so that new users start with access to all channels.
    opens_channels: bool,
    /// The driver request for the node-local settings of the same CONFIG SET. The driver validates and applies
    /// them before the catalog is changed.
    pub(super) own: Option<DriverRequest>,
    /// The driver request that restores the old node-local settings if the cluster refuses its part of the
    /// CONFIG SET.
    pub(super) undo: Option<DriverRequest>,
}

pub(crate) fn too_many_rules() -> Reply {
    Reply::error(&format!("ERR a user has at most {} rules; nothing was done", Rule::MAX))
}

impl Editing {
    /// Computes the new records from `catalog`, and returns the request that stores them unless the old records
    /// have changed. Also prepares the reply for the case of success.
    fn plan(&mut self, catalog: &Catalog) -> Result<Request, Reply> {
        let (mut amendment, mut deleted) = (Amendment::default(), None);
        for edit in &self.edits {
            match edit {
                Edit::User(name, rules) => {
                    let record = record_of(name);
                    let user = User::stored(name, catalog.get(&record));
                    let rules = if self.opens_channels {
                        &Rule::with_open_channels(rules, user.is_none())
                    } else {
                        rules
                    };
                    let user = user.unwrap_or_else(|| User::new(name));
                    let rules = user.with(rules).map_err(|error| Reply::error(&error.text()))?.rules();
                    if rules.split(|byte| *byte == b' ').count() > Rule::MAX {
                        return Err(too_many_rules());
                    }
                    amendment.set(catalog, &record, &rules);
                }
                Edit::DeleteUser(name) => {
                    let record = record_of(name);
                    *deleted.get_or_insert(0) += u64::from(!catalog.get(&record).is_empty());
                    amendment.set(catalog, &record, b"");
                }
                Edit::Setting(name, value) => amendment.set(catalog, name, value.as_bytes()),
                Edit::Priority(id, priority) => {
                    let value =
                        if *priority == DEFAULT_PRIORITY { String::new() } else { format!("{priority}") };
                    amendment.set(catalog, format!("{}{id}", Catalog::PRIORITY).as_bytes(), value.as_bytes());
                }
            }
        }
        self.tries += 1;
        self.reply = Some(deleted.map_or_else(Reply::ok, Reply::number));
        Ok(amendment.into_request())
    }

    /// Forgets the planned amendment, and returns the barrier after which it is planned again.
    pub(in crate::gateway::connection) fn begin_with_barrier(&mut self) -> Request {
        self.reply = None;
        Request::Barrier
    }

    /// Advances the change with the outcome of its pending request. Returns `Ok` with the next request, or
    /// `Err` with the final outcome.
    ///
    /// After a read barrier or a conflict, the amendment is computed again from the newest catalog.
    pub(in crate::gateway) fn next(
        &mut self,
        outcome: Outcome,
        process: &Process,
    ) -> Result<Request, Outcome> {
        let (verdict, catalog) = match outcome {
            // `+OK` and `-ERR` come from the driver, in reply to the node-local part of a CONFIG SET. Any other
            // reply is the node's answer to the amendment.
            Outcome::Reply(reply) if reply == "+OK\r\n" => return Ok(Request::Barrier),
            Outcome::Reply(reply) if reply.starts_with(b"-ERR ") => return Err(Outcome::Reply(reply)),
            Outcome::Reply(reply) => Amended::decode(&reply).ok_or(Outcome::Undetermined)?,
            Outcome::Applied(_) => (Amended::Done, process.access.catalog()),
            failed => return Err(failed),
        };
        process.access.adopt(&catalog);
        let next = match (verdict, self.reply.take()) {
            (Amended::Done, Some(reply)) => Err(reply),
            (Amended::Refused, _) => {
                Err(Reply::error("ERR all users together may take 1 MiB: delete some; nothing was done"))
            }
            _ if self.tries >= MAX_TRIES => {
                Err(Reply::error("TRYAGAIN others keep changing the same user or setting; nothing was done"))
            }
            _ => self.plan(&catalog),
        };
        next.map_err(Reply::into_outcome)
    }
}

impl Edit {
    /// Returns the first request of a CONFIG SET that changes both cluster-wide settings (`edits`) and
    /// node-local settings. `own` contains the new node-local values, and `old` the values to restore on
    /// failure.
    pub(crate) fn request_with(
        edits: Vec<Self>,
        own: Vec<(&'static str, String)>,
        old: Vec<(&'static str, String)>,
        process: &Process,
    ) -> Result<NodeRequest, Reply> {
        let mut first = NodeRequest { request: Request::Barrier, ..Self::request(edits, process)? };
        if let Continuation::Edit(it) = &mut first.continuation {
            (it.reply, it.own, it.undo) =
                (None, Some(DriverRequest::Configure(own)), Some(DriverRequest::Configure(old)));
        }
        Ok(first)
    }

    /// Returns the first request for applying `edits`. Fails if an edited user is defined in this node's `aclfile`.
    pub(crate) fn request(edits: Vec<Self>, process: &Process) -> Result<NodeRequest, Reply> {
        for edit in &edits {
            if let Self::User(name, _) | Self::DeleteUser(name) = edit
                && process.access.is_in_file(name)
            {
                let why = "' is set in this node's aclfile: change it there, on every node";
                return Err(Reply::quoting("ERR user '", name, why));
            }
        }
        let mut editing = Box::new(Editing {
            edits,
            reply: None,
            tries: 0,
            opens_channels: process.guards.options.opens_channels,
            own: None,
            undo: None,
        });
        // If the change cannot be made with the catalog that this node knows, send a read barrier instead of an error.
        // This node may merely be out of date.
        let request = editing.plan(&process.access.catalog()).unwrap_or(Request::Barrier);
        Ok(NodeRequest::new(Kind::Write, request, 0).then(Continuation::Edit(editing)))
    }
}
