//! Handles IncrementalAlterConfigs (KIP-339).

use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;

use super::{Handler, Step, outcome};
use crate::alter::{Alteration, ConfigChange, Operation};
use crate::fault::Caller;
use crate::state::State;

pub(crate) struct IncrementalAlterConfigs;

impl Handler for IncrementalAlterConfigs {
    type Request = IncrementalAlterConfigsRequest;

    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        state: &mut State,
        caller: &Caller,
        request: IncrementalAlterConfigsRequest,
    ) -> Step<IncrementalAlterConfigsResponse> {
        let alterations = request.resources.into_iter().map(|resource| {
            let changes = resource.configs.into_iter().map(|config| ConfigChange {
                name: config.name.to_string(),
                operation: Operation::from_id(config.config_operation),
                value: config.value.map(|value| value.to_string()),
            });
            Alteration {
                kind: resource.resource_type,
                name: resource.resource_name.to_string(),
                changes: changes.collect(),
                replaces: false,
            }
        });
        let alterations = alterations.collect();
        let altered = state.alter(caller.broker, alterations, request.validate_only);
        let responses = altered.into_iter().map(|(alteration, result)| {
            let (code, message) = outcome(result);
            AlterConfigsResourceResponse::default()
                .with_resource_type(alteration.kind)
                .with_resource_name(StrBytes::from_string(alteration.name))
                .with_error_code(code)
                .with_error_message(message)
        });
        Step::Done(IncrementalAlterConfigsResponse::default().with_responses(responses.collect()))
    }
}
