//! Mutual TLS between nodes: the handshakes, and the rule that a node is the one that its certificate names.
//!
//! With `cluster.ssl.nodes` certificates name hosts instead of ids, and the handshake has already refused all that are not listed.

use std::io;

use coreline_wire::ids::BrokerId;

use super::{Hello, PeerError, Purpose};
use crate::net::handshake::{self, HandshakeError, Other};
use crate::net::strangers::Stranger;
use crate::net::transport::Transport;
use crate::tls::{self, TlsContext};

/// The answer to a node that connects without TLS.
pub(super) const TLS_REQUIRED: &str = "one node uses TLS between nodes and the other does not: set cluster.ssl.keystore.location on all";

/// Runs the handshake on a connection that this node has made.
pub(super) async fn dial(plain: Transport, context: Option<&TlsContext>) -> Result<Transport, PeerError> {
    let Some(context) = context else { return Ok(plain) };
    match handshake::run(&plain, context, Other::Dialled, &Stranger::known()).await {
        Ok(session) => Ok(plain.with_tls(session)),
        Err(HandshakeError::Failed(why)) => Err(PeerError::Tls(why)),
        Err(error) => Err(io::Error::other(format!("{error}: has that node cluster.ssl.keystore.location?")).into()),
    }
}

/// In TLS 1.3 the end that has dialled learns only from its first read that its certificate was refused.
pub(super) fn explain_first_read(error: io::Error) -> PeerError {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(alert @ rustls::Error::AlertReceived(_)) => {
            let what = coreline_auth::explain(alert, "the other node");
            PeerError::Tls(format!("{what}; see its log, its cluster.ssl.nodes and its truststore"))
        }
        _ => error.into(),
    }
}

/// Whether the other end may be this node: always without TLS or if nodes are known by name, otherwise if its certificate says so.
pub(super) fn may_be(transport: &Transport, by_name: bool, node: BrokerId) -> bool {
    !transport.is_tls() || by_name || transport.certificate(tls::node_of) == Some(Some(node))
}

/// Checks a Hello against the certificate. A node that has no id yet may only look for the cluster and register.
pub(super) fn check(transport: &Transport, by_name: bool, hello: &Hello) -> Result<(), String> {
    let Hello { address, node_id, .. } = hello;
    match transport.certificate(tls::node_of).flatten() {
        _ if may_be(transport, by_name, *node_id) => Ok(()),
        Some(_) if *node_id == BrokerId::NONE && hello.purpose == Purpose::Control && hello.member.is_none() => Ok(()),
        Some(certified) => Err(format!("{address} says that it is node {node_id}, but has the certificate of node {certified}")),
        None => Err(format!("the certificate of {address} is not one of a node, with CN=node-ID")),
    }
}
