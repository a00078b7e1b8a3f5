//! Carries out the orders of administrators. An order for one group runs as at any node, unless it would change the members.

use std::future::ready;
use std::sync::Arc;
use std::task::Waker;

use quorate_core::groups::{self, GroupRef, GroupSet};
use quorate_core::remote::{HostOrder, Order, OrderError, Report};
use quorate_core::typed::encode_checked;

use super::handle::Shared;
use super::kinds::Tools;
use crate::Handle;
use crate::blocking::Threads;
use crate::driver::on_thread;
use crate::remote::orders::{Orders, Outcome, Queue, carry_out};

pub(super) fn of_member(node: &Arc<crate::shared::Shared>, tools: &Tools, waker: Waker) -> Orders {
    let (node, carry_out) = (Handle::new(Arc::clone(node), Threads(())), tools.carry_out);
    let begin = move |order, queue| match order {
        Order::Found
        | Order::Add(..)
        | Order::Promote(_)
        | Order::Demote(_)
        | Order::Remove(_)
        | Order::Move(..)
        | Order::Priority(..) => {
            let why =
                "not done: the hosts decide on the members of their groups; drain a host to move its members";
            Box::pin(ready(Err(OrderError::not_done(why)))) as _
        }
        order => carry_out(&node, order, queue),
    };
    Orders::with(begin, waker)
}

pub(super) fn of_host(host: &Arc<Shared>, waker: Waker) -> Orders {
    let host = Arc::clone(host);
    Orders::with(move |order, queue| Box::pin(carry_out_at_host(Arc::clone(&host), order, queue)), waker)
}

/// The members of the directory are the hosts, so most orders for a node go to the directory's member.
async fn carry_out_at_host(host: Arc<Shared>, order: Order, queue: Queue) -> Outcome {
    match &order {
        Order::Status => {
            let (status, health) = (host.directory.status().await?, host.health().await?);
            let report = Report::new(&Handle::shared(&host.directory).doors.cluster, &status, health);
            return Ok(encode_checked(&report)?);
        }
        Order::Host(order) => return carry_out_for_groups(&host, order.clone()).await,
        Order::Upgrade => {
            carry_out(Some(host.directory.clone()), order, queue).await?;
            host.order(groups::Order::Upgrade).await?;
            return Ok(encode_checked(&true)?);
        }
        Order::Remove(id) => host.drain_for_removal(*id).await?,
        _ => {}
    }
    carry_out(Some(host.directory.clone()), order, queue).await
}

async fn carry_out_for_groups(host: &Shared, order: HostOrder) -> Outcome {
    let not_stored =
        |error| OrderError::not_done(format!("not done: the host cannot store the backup: {error}"));
    match order {
        HostOrder::Overview => return Ok(encode_checked(&host.overview().await?)?),
        HostOrder::Create { name, kind, len: None } => {
            host.order(groups::Order::Create(GroupRef { name, kind })).await?
        }
        HostOrder::Create { name, kind, len: Some(len) } => {
            host.order(groups::Order::CreateSet(GroupSet::new(name, len), kind)).await?;
        }
        HostOrder::Delete(name) => host.order(groups::Order::Delete(name)).await?,
        HostOrder::Drain(id) => host.order(groups::Order::Drain(id)).await?,
        HostOrder::Undrain(id) => host.order(groups::Order::Undrain(id)).await?,
        HostOrder::Upload { id, offset, bytes } => {
            let folders = host.folders.clone();
            let append = move || folders.append_upload(id, offset, &bytes);
            on_thread::<Threads, _>("quorate-backup", append).await.map_err(not_stored)?;
        }
        HostOrder::Restore { id, name, kind } => {
            let folders = host.folders.clone();
            let file = on_thread::<Threads, _>("quorate-backup", move || folders.take_upload(id)).await;
            host.restore(GroupRef { name, kind }, file.map_err(not_stored)?).await?;
        }
        _ => unreachable!("this crate pins the version of the core"),
    }
    Ok(encode_checked(&true)?)
}
