//! Chooses the TLS configuration of each port from the settings, and checks that clients cannot pose as members.

use std::sync::Arc;

use quorate_tls::internal::ca_chain;
use quorate_tls::internal::ca_chain::Key;
use quorate_tls::internal::credentials;
use quorate_tls::internal::credentials::certificates;
use quorate_tls::internal::members::Name;

use super::{AuthClients, Files, PeerTlsMode, Port, Side, Tls, TlsSettings};
use crate::flags::Usage;

/// Builds the TLS configurations of the client port and the peer port. `host` is the host in this node's peer
/// address, if it is known.
pub(super) fn ports(
    settings: &TlsSettings,
    [clients, peers]: &[Files; 2],
    host: Option<&str>,
) -> Result<[Port; 2], Usage> {
    let (mut of_clients, mut warning) = (Vec::new(), None);
    if let (Some(theirs), Some(ours), []) = (&clients.ca, &peers.ca, &settings.peer_names[..]) {
        let chains = [clients, peers].into_iter().filter_map(|files| Some(&files.identity.as_ref()?.0));
        let known = chains.chain([theirs, ours]).map(certificates).collect::<Result<Vec<_>, _>>()?.concat();
        let keys = |file| Ok::<Vec<_>, Usage>(certificates(file)?.iter().filter_map(ca_chain::key).collect());
        let of_peers = keys(ours)?;
        of_clients = keys(theirs)?;
        let cure = "use another CA, or give --peer-tls-names";
        if ca_chain::reaches(&of_peers, &of_clients, &known) {
            let what = format!(
                "shares a CA with --tls-ca-cert-file or has signed one of those, so every client could join as \
                 a member: {cure}"
            );
            return Err(Usage(format!("{}: {what}", ours.setting)));
        }
        // If a client CA has signed the peer CA, only warn. That setup is safe as long as the peer CA signs
        // only members' certificates, which cannot be checked from the files.
        warning = ca_chain::reaches(&of_clients, &of_peers, &known).then(|| {
            format!(
                "{}: is signed by a CA of --tls-ca-cert-file, so a client whose certificate it issued could \
                 join as a member: {cure}",
                ours.setting
            )
        });
    }
    Ok([client_port(settings, clients)?, Port { warning, ..peer_port(settings, peers, host, of_clients)? }])
}

/// Builds the TLS configuration for outgoing connections to the client ports of nodes.
pub(crate) fn dialler(files: &Files) -> Result<Arc<dyn Tls>, Usage> {
    let missing =
        || Usage::flag("tls-ca-cert-file", "is missing: TLS needs the CA of the servers' certificates");
    let ca = files.ca.as_ref().ok_or_else(missing)?;
    Ok(credentials::dialler(files.identity.as_ref(), ca)?)
}

fn client_port(settings: &TlsSettings, files: &Files) -> Result<Port, Usage> {
    let Some(own) = &files.identity else { return Ok(Port::default()) };
    let auth = settings.auth_clients();
    let ca = files.ca.as_ref().filter(|_| auth != AuthClients::No);
    let tls = credentials::for_clients(own, ca, auth == AuthClients::Optional)?;
    let requires_tls = settings.requires(Side::Clients);
    Ok(Port {
        certificate: Some(tls.certificate),
        for_probes: Some(tls.accept_anyone),
        accept: Some(tls.accept),
        dial: (requires_tls && files.ca.is_some()).then(|| dialler(files)).transpose()?,
        requires_tls,
        warning: None,
    })
}

fn peer_port(
    settings: &TlsSettings,
    files: &Files,
    host: Option<&str>,
    client_cas: Vec<Key>,
) -> Result<Port, Usage> {
    let (Some(own), Some(ca)) = (&files.identity, &files.ca) else { return Ok(Port::default()) };
    let parse = |text: &String| {
        Name::parse(text).ok_or_else(|| {
            Usage::flag("peer-tls-names", format_args!("'{text}' is no host name, *.DOMAIN or IP address"))
        })
    };
    let names = settings.peer_names.iter().map(parse).collect::<Result<_, _>>()?;
    let tls = credentials::for_peers(own, ca, host, names, client_cas)?;
    Ok(Port {
        certificate: Some(tls.certificate),
        for_probes: None,
        accept: Some(tls.accept),
        dial: (settings.peer_mode() != Some(PeerTlsMode::Accept)).then_some(tls.dial),
        requires_tls: settings.requires(Side::Peers),
        warning: None,
    })
}
