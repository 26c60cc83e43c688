//! `KernelTls`: what this kernel can encrypt on a socket, and the system calls for it. `net/tls/offload.rs` decides when to use them.

use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{TcpTlsTx, TcpUlp, TlsCryptoInfo};
use rustls::crypto::cipher::{AeadKey, Iv, NONCE_LEN};
use rustls::{ConnectionTrafficSecrets as Secrets, ContentType};
use socket2::{MsgHdr, SockRef};

const CIPHERS: [&str; 3] = ["AES-128-GCM", "AES-256-GCM", "ChaCha20-Poly1305"];

/// See the module documentation.
#[derive(Clone, Copy, Debug, Default)]
pub struct KernelTls {
    /// In the order of [`CIPHERS`].
    ciphers: [bool; 3],
    /// It takes a second key on a socket, as Linux does from 6.14 on.
    pub renews_keys: bool,
}

/// The own key of a connection, in the kernel's layout.
pub struct KernelKey(TlsCryptoInfo);

impl KernelTls {
    /// Tries each cipher on a connection to itself. Blocks, also while the kernel loads their modules, so that no shard has to later.
    pub fn probe() -> io::Result<KernelTls> {
        let key = || AeadKey::from([1; 32]);
        let iv = || Iv::from([2; NONCE_LEN]);
        let secrets = [
            Secrets::Aes128Gcm { key: key(), iv: iv() },
            Secrets::Aes256Gcm { key: key(), iv: iv() },
            Secrets::Chacha20Poly1305 { key: key(), iv: iv() },
        ];
        let (listener, mut kernel) = (TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?, KernelTls::default());
        for (has_cipher, key) in kernel.ciphers.iter_mut().zip(secrets.iter().filter_map(|secrets| KernelKey::new(secrets, true, 0))) {
            let socket = TcpStream::connect_timeout(&listener.local_addr()?, Duration::from_secs(1))?;
            attach(socket.as_fd())?;
            *has_cipher = key.set(socket.as_fd()).is_ok();
            kernel.renews_keys |= *has_cipher && key.set(socket.as_fd()).is_ok();
        }
        if kernel.ciphers.contains(&true) { Ok(kernel) } else { Err(io::Error::other("it has none of the ciphers")) }
    }

    /// Whether it has the cipher of this key.
    pub fn takes(&self, key: &KernelKey) -> bool {
        match key.0 {
            TlsCryptoInfo::Aes128Gcm(_) => self.ciphers[0],
            TlsCryptoInfo::Aes256Gcm(_) => self.ciphers[1],
            TlsCryptoInfo::Chacha20Poly1305(_) => self.ciphers[2],
        }
    }

    /// The names of its ciphers.
    pub fn ciphers(&self) -> String {
        CIPHERS.iter().zip(self.ciphers).filter(|(_, has)| *has).map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    }
}

impl KernelKey {
    /// For the records from `number` on. `None` for a cipher that no kernel knows.
    pub fn new(secrets: &Secrets, is_tls13: bool, number: u64) -> Option<KernelKey> {
        let version = if is_tls13 { libc::TLS_1_3_VERSION } else { libc::TLS_1_2_VERSION };
        let (info, rec_seq) = (|cipher_type| libc::tls_crypto_info { version, cipher_type }, number.to_be_bytes());
        Some(KernelKey(match secrets {
            Secrets::Aes128Gcm { key, iv } => {
                let (info, key, (salt, iv)) = (info(libc::TLS_CIPHER_AES_GCM_128), *key.as_ref().first_chunk()?, gcm_nonce(iv, is_tls13)?);
                TlsCryptoInfo::Aes128Gcm(libc::tls12_crypto_info_aes_gcm_128 { info, iv, key, salt, rec_seq })
            }
            Secrets::Aes256Gcm { key, iv } => {
                let (info, key, (salt, iv)) = (info(libc::TLS_CIPHER_AES_GCM_256), *key.as_ref().first_chunk()?, gcm_nonce(iv, is_tls13)?);
                TlsCryptoInfo::Aes256Gcm(libc::tls12_crypto_info_aes_gcm_256 { info, iv, key, salt, rec_seq })
            }
            Secrets::Chacha20Poly1305 { key, iv } => {
                let (info, key, iv) = (info(libc::TLS_CIPHER_CHACHA20_POLY1305), *key.as_ref().first_chunk()?, *iv.as_ref().first_chunk()?);
                TlsCryptoInfo::Chacha20Poly1305(libc::tls12_crypto_info_chacha20_poly1305 { info, iv, key, salt: [], rec_seq })
            }
            _ => return None,
        }))
    }

    /// The kernel encrypts everything that is sent from now on with this key. After an error the socket is as before.
    pub fn set(&self, socket: BorrowedFd<'_>) -> io::Result<()> {
        Ok(setsockopt(&socket, TcpTlsTx, &self.0)?)
    }
}

/// The two parts of a nonce. In TLS 1.2 the kernel counts the second one up, whereas the records so far had their number XORed into it.
/// The two ways would soon arrive at the same nonce, so the kernel gets the half of all values that the others never reach.
fn gcm_nonce(iv: &Iv, is_tls13: bool) -> Option<([u8; 4], [u8; 8])> {
    let (salt, rest) = (*iv.as_ref().first_chunk()?, u64::from_be_bytes(*iv.as_ref().last_chunk()?));
    Some((salt, if is_tls13 { rest } else { !rest & (1 << 63) }.to_be_bytes()))
}

/// Prepares a connected socket for [`KernelKey::set`]. Until then it passes bytes on unchanged.
pub fn attach(socket: BorrowedFd<'_>) -> io::Result<()> {
    setsockopt(&socket, TcpUlp::default(), b"tls").map_err(|errno| match errno {
        Errno::ENOENT => io::Error::other("its module is missing or not loaded: try `modprobe tls`"),
        errno => errno.into(),
    })
}

/// Sends a short record that is not data on a socket with a key, without blocking.
pub fn send_record(socket: BorrowedFd<'_>, typ: ContentType, payload: &[u8]) -> io::Result<()> {
    let len = size_of::<libc::cmsghdr>() + 1;
    let control = [&len.to_ne_bytes()[..], &libc::SOL_TLS.to_ne_bytes(), &libc::TLS_SET_RECORD_TYPE.to_ne_bytes(), &[typ.into()]].concat();
    let buffers = [IoSlice::new(payload)];
    let message = MsgHdr::new().with_buffers(&buffers).with_control(&control);
    let sent = SockRef::from(&socket).sendmsg(&message, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL)?;
    if sent == payload.len() { Ok(()) } else { Err(io::Error::other("the kernel took only a part of a TLS record")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::crypto::cipher::Nonce;

    #[test]
    fn the_kernel_repeats_no_nonce_of_earlier_records_in_tls_12() {
        for end in [0, 3, 0x55, u64::MAX >> 1, 1 << 63, u64::MAX] {
            let iv = Iv::copy(&[&[9; 4][..], &u64::to_be_bytes(end)].concat());
            let first = u64::from_be_bytes(gcm_nonce(&iv, false).unwrap().1);
            for number in (0..1000).chain([1 << 24, 1 << 40]) {
                let used = u64::from_be_bytes(*Nonce::new(&iv, number).0.last_chunk().unwrap());
                assert!(used.wrapping_sub(first) > 1 << 62, "{end:x}, record {number}");
            }
        }
    }
}
