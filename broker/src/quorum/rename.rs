//! Copies the files of a metadata log under another cluster id, without the addresses of nodes and listeners, and with neither the
//! delegation tokens nor the secret behind them. Caller: `cluster clone`.
//!
//! Votes, members and the ids of entries stay, and every entry changes in the same way on all nodes. The renamed logs of a cluster are
//! therefore a quorum as they were before.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use coreline_auth::scram::Hash;
use coreline_auth::secret::Secret;
use coreline_metadata::MetadataDelta;
use coreline_metadata::record::{MetadataRecord, decode_batch, encode_batch};
use coreline_metadata::replay::replay_batch;
use coreline_metadata::security::{self, Note, SecurityRecord};
use coreline_storage::snapshot_file::{open_envelope, seal_envelope};

use super::snapshot::{CONTENT_VERSION, version_of};
use super::stored::{FrameBody, StoredPayload};
use super::{frame, state_machine};

/// The address of a node until it registers. It has no port, so nothing is looked up or dialled.
pub(crate) const NO_ADDRESS: &str = "not started yet";

/// Writes the renamed files of `from`, which has no damage, durably into the empty directory `to`.
pub fn copy(from: &Path, to: &Path, cluster_id: &str) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let (name, path) = entry.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))?;
        let renamed = match name.as_str() {
            "metadata.a" | "metadata.b" => snapshot(&path, fs::read(&path)?, cluster_id),
            "mark.a" | "mark.b" => Ok(fs::read(&path)?),
            _ if name.ends_with(".log") => log(&fs::read(&path)?, cluster_id),
            _ => continue,
        };
        let mut file = fs::File::create(to.join(&name))?;
        file.write_all(&renamed.map_err(|why| io::Error::other(format!("{name}: {why}")))?)?;
        file.sync_all()?;
    }
    fs::File::open(to)?.sync_all()
}

fn snapshot(path: &Path, bytes: Vec<u8>, cluster_id: &str) -> Result<Vec<u8>, String> {
    // One of the two copies may be damaged, and stays so.
    let Ok(found) = open_envelope(path, &bytes, *b"CLQS", CONTENT_VERSION) else { return Ok(bytes) };
    let (meta, mut image) = state_machine::load(&found.bytes)?;
    image.cluster_id = cluster_id.into();
    image.forget_addresses(NO_ADDRESS);
    let notes = security::notes(&image, Note::TokenGroups).into_iter().flatten();
    let forgotten = Vec::from_iter(notes.map(|(token, _)| Note::TokenGroups.record(token, None)));
    replay_batch(&mut image, &mut MetadataDelta::default(), &forgotten);
    let own = Arc::make_mut(&mut image.security);
    (own.secret, own.tokens) = (own.secret.as_ref().map(|secret| new_secret(secret, cluster_id)), Default::default());
    let content = state_machine::store(&image, &meta);
    Ok(seal_envelope(*b"CLQS", version_of(&content), found.sequence, &content))
}

fn log(bytes: &[u8], cluster_id: &str) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(bytes.len());
    for mut found in frame::scan(bytes, None).map_err(|error| format!("{error:?}"))?.frames {
        if let FrameBody::Entries { entries, .. } = &mut found.body {
            for entry in entries {
                let StoredPayload::Records(blob) = &mut entry.payload else { continue };
                let mut records = decode_batch(&blob.0).map_err(|error| error.to_string())?;
                records.retain(|one| !is_of_token(one));
                records.iter_mut().for_each(|one| record(one, cluster_id));
                blob.0 = encode_batch(&records);
            }
        }
        frame::encode(&mut out, found.sequence, found.salt, &found.body);
    }
    out.resize(out.len().max(bytes.len()), 0);
    Ok(out)
}

/// Even the id must go: with `delegation.token.secret.key` in both clusters, it gives the HMAC.
fn is_of_token(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::Security(SecurityRecord::Token(_) | SecurityRecord::RemoveToken { .. }) => true,
        MetadataRecord::Config { kind, resource, .. } => Note::TokenGroups.is(*kind, resource),
        _ => false,
    }
}

/// All copies find the same one, and it does not reveal the original's. The prefix keeps it apart from the HMAC of any token.
fn new_secret(original: &Secret, cluster_id: &str) -> Secret {
    Secret::new(Hash::Sha512.sign(original.expose(), format!("clone {cluster_id}").as_bytes()))
}

fn record(record: &mut MetadataRecord, cluster_id: &str) {
    match record {
        MetadataRecord::ClusterId { id } => cluster_id.clone_into(id),
        MetadataRecord::Security(SecurityRecord::ClusterSecret(secret)) => *secret = new_secret(secret, cluster_id),
        MetadataRecord::RegisterBroker { endpoints, .. } => endpoints.clear(),
        MetadataRecord::RegisterNode { endpoints, facts, .. } => {
            endpoints.clear();
            NO_ADDRESS.clone_into(&mut facts.address);
        }
        _ => {}
    }
}
