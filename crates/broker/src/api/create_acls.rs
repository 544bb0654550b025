//! Handles CreateAcls. Each creation succeeds or fails separately, and an existing ACL stays unchanged.

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

use super::{ApiError, Handler, Step, outcome};
use crate::acls::Acl;
use crate::fault::Caller;
use crate::state::State;

pub(crate) struct CreateAcls;

impl Handler for CreateAcls {
    type Request = CreateAclsRequest;

    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;

    fn handle(state: &mut State, _: &Caller, request: CreateAclsRequest) -> Step<CreateAclsResponse> {
        let fails = state.profile.fails_acl_changes();
        let results = request.creations.iter().map(|asked| {
            let created = match &mut state.acls {
                _ if fails => Err(ApiError::from(Code::UnknownServerError)),
                None => Err(ApiError::from(Code::SecurityDisabled)),
                Some(acls) => Acl::from_creation(asked)
                    .map(|acl| acls.insert(acl))
                    .map_err(|why| ApiError::new(Code::InvalidRequest, why)),
            };
            let (code, message) = outcome(created);
            AclCreationResult::default().with_error_code(code).with_error_message(message)
        });
        Step::Done(CreateAclsResponse::default().with_results(results.collect()))
    }
}
