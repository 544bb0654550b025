//! Handles DeleteAcls, which deletes and returns every ACL that matches a filter.

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use kafka_protocol::protocol::StrBytes;

use super::{Handler, Step};
use crate::acls::Acl;
use crate::fault::Caller;
use crate::state::State;

pub(crate) struct DeleteAcls;

impl Handler for DeleteAcls {
    type Request = DeleteAclsRequest;

    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;

    fn handle(state: &mut State, _: &Caller, request: DeleteAclsRequest) -> Step<DeleteAclsResponse> {
        let results = request.filters.iter().map(|filter| {
            let result = DeleteAclsFilterResult::default();
            if state.profile.fails_acl_changes() {
                return result.with_error_code(Code::UnknownServerError.code());
            }
            let Some(acls) = &mut state.acls else {
                return result.with_error_code(Code::SecurityDisabled.code());
            };
            let deleted = acls.extract_if(Acl::candidates(filter), |acl| acl.matches_filter(filter));
            result.with_matching_acls(deleted.map(to_matching_acl).collect())
        });
        Step::Done(DeleteAclsResponse::default().with_filter_results(results.collect()))
    }
}

fn to_matching_acl(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_resource_type(acl.resource_type)
        .with_pattern_type(acl.pattern_type)
        .with_resource_name(StrBytes::from_string(acl.resource_name))
        .with_principal(StrBytes::from_string(acl.principal))
        .with_host(StrBytes::from_string(acl.host))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission)
}
