//! `Offload`: lets the kernel encrypt what a connection sends, so that it can use `sendfile`. Received records stay with the broker.
//!
//! The key moves when the first range of a file is due, and never comes back. Producers and strangers therefore never get here.

use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;

use rustls::ContentType;

use super::records::{NEW_KEY, Records};
use crate::metrics::Counter;
use crate::runtime::task_queue;
use crate::tls::kernel::{self, KernelTls};

/// Who encrypts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offload {
    /// The broker, to the end.
    Never,
    /// The broker, until a file is to be sent.
    Offered { renews_keys: bool },
    /// The kernel.
    Begun { renews_keys: bool },
    /// The kernel, with a key that should be changed and cannot be. The connection has to end when its requests are answered.
    Spent,
}

impl Offload {
    pub(super) fn new(kernel: Option<KernelTls>, records: &Records) -> Offload {
        let kernel = kernel.filter(|kernel| records.keys.for_kernel().is_some_and(|key| kernel.takes(&key)));
        kernel.map_or(Offload::Never, |kernel| Offload::Offered { renews_keys: kernel.renews_keys && records.keys.is_tls13() })
    }

    /// Whether the kernel has the key.
    pub(super) fn has_begun(self) -> bool {
        matches!(self, Offload::Begun { .. } | Offload::Spent)
    }

    /// Gives the kernel the key if it is offered and the socket has all records that were sealed with it.
    pub(super) fn begin(&mut self, socket: BorrowedFd<'_>, records: &mut Records) {
        let Offload::Offered { renews_keys } = *self else { return };
        if !records.outgoing.is_empty() || records.may_send().is_err() {
            return;
        }
        if let Err(error) = kernel::attach(socket).and_then(|()| set_key(socket, records)) {
            // Mostly because the other end has closed the connection.
            tracing::debug!(%error, "the kernel did not take the key of a connection");
            *self = Offload::Never;
            return;
        }
        records.keys.give_up_ours();
        task_queue::count(Counter::TlsKernelConnections, 1);
        *self = Offload::Begun { renews_keys };
    }

    /// Runs `send`, which passes unencrypted bytes to the socket and returns their number, after a change of the key if one is due.
    pub(super) fn send(
        &mut self,
        socket: BorrowedFd<'_>,
        records: &mut Records,
        send: impl FnOnce() -> io::Result<usize>,
    ) -> io::Result<usize> {
        assert!(self.has_begun(), "bytes would leave unencrypted");
        records.may_send().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        if records.needs_new_key() && *self == (Offload::Begun { renews_keys: true }) {
            kernel::send_record(socket, ContentType::Handshake, &NEW_KEY)?;
            // The other end has dropped the old key.
            let renewed = records.renew_key().map_err(io::Error::other).and_then(|()| set_key(socket, records));
            renewed.inspect_err(|_| records.fall_silent())?;
        } else if records.needs_new_key() {
            *self = Offload::Spent;
        }
        send().inspect(|sent| records.sealed_by_kernel(*sent))
    }
}

fn set_key(socket: BorrowedFd<'_>, records: &Records) -> io::Result<()> {
    records.keys.for_kernel().ok_or(ErrorKind::Unsupported)?.set(socket)
}

/// Sends the alert that ends the connection, if there is one and the socket has room for it.
pub(super) fn send_alert(socket: BorrowedFd<'_>, records: &mut Records) {
    if let Some(alert) = records.unsealed_alert.take() {
        let _ = kernel::send_record(socket, ContentType::Alert, &alert);
    }
}
