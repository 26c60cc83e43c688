//! Settles `authorization.mode` before a node with logins serves. `metadata/src/config/authorization.rs` decides.

use std::time::Duration;

use coreline_dataplane::error::Fatal;
use coreline_dataplane::runtime::clock;
use coreline_metadata::config::Config;
use coreline_metadata::config::authorization::at_start;
use coreline_metadata::{ConfigResource, MetadataImage};

use crate::controller::{ConfigAlteration, ControllerClient, ControllerError, ControllerRequest};

/// Pause before the controller is asked again.
const RETRY: Duration = Duration::from_millis(500);

/// Stores what [`at_start`] asks for, by a request that a controller of an earlier release takes too.
pub(super) async fn settle(
    config: &Config,
    before: Option<&MetadataImage>,
    image: &MetadataImage,
    controller: ControllerClient,
) -> Result<(), Fatal> {
    let Some((key, value)) = at_start(config, before, image).map_err(Fatal::new)? else { return Ok(()) };
    let entries = vec![(key.to_owned(), Some(value.to_owned()))];
    let resources = vec![ConfigAlteration { resource: ConfigResource::broker_default(), replace_all: false, entries }];
    let request = ControllerRequest::AlterConfigs { resources, validate_only: false };
    // The controller refuses it only if authorization has been switched on meanwhile.
    while let Err(error) = controller.submit(request.clone()).await {
        if matches!(error, ControllerError::Failed(_) | ControllerError::Stopping) {
            return Err(Fatal::new(format!("cannot store {key}: {error}")));
        }
        clock::sleep(RETRY).await;
    }
    Ok(())
}
