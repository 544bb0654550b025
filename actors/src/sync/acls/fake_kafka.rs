//! Fake Kafka clusters for tests. They support only broker metadata and the ACL requests, and can inject
//! faults.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use kafka::api::acls::{Acl, AclQuery, Operation, PatternType, Permission, ResourceType};
use kafka::client::{Client, Dial, DialFuture};
use kafka_protocol::messages::{self as m, ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const UNKNOWN_TOPIC: i16 = 3;
const HUGE_LIST_BYTES: usize = 33 << 20;
const PORT: i32 = 9_090;
const STREAM_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Returns this error code for everything in the request.
    Reject(i16),
    /// Returns these error codes for the ACLs of a `CreateAcls` request, in order.
    ErrorCodes(&'static [i16]),
    /// Closes the connection without applying the request.
    Close,
    /// Applies the request and closes the connection without a response.
    ApplyAndClose,
    /// Responds to a `DescribeAcls` request, and then replaces all ACLs.
    ThenSet(&'static [&'static str]),
    /// Responds to a `DescribeAcls` request without a name and a permission with more than the size limit of a list.
    HugeList,
}

struct FaultRule {
    broker: i32,
    api: ApiKey,
    fault: Fault,
    times: usize,
}

#[derive(Default)]
struct State {
    acls: BTreeSet<Acl>,
    topics: BTreeSet<String>,
    /// The ACLs that each broker omits from its responses.
    hidden: BTreeMap<i32, BTreeSet<Acl>>,
    fault_rules: Vec<FaultRule>,
    requests: Vec<(i32, ApiKey)>,
}

#[derive(Clone)]
pub struct FakeKafka {
    name: &'static str,
    brokers: i32,
    state: Arc<Mutex<State>>,
}

impl FakeKafka {
    pub fn new(name: &'static str, brokers: i32) -> Self {
        Self { name, brokers, state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the mutex is not poisoned")
    }

    pub fn set(&self, acls: &[&str]) {
        self.state().acls = access_rules::fixture::acls(acls);
    }

    pub fn acls(&self) -> BTreeSet<Acl> {
        self.state().acls.clone()
    }

    pub fn add_topics(&self, names: &[&str]) {
        self.state().topics.extend(names.iter().map(ToString::to_string));
    }

    pub fn hide(&self, broker: i32, acls: &[&str]) {
        self.state().hidden.insert(broker, access_rules::fixture::acls(acls));
    }

    pub fn inject(&self, broker: i32, api: ApiKey, fault: Fault, times: usize) {
        self.state().fault_rules.push(FaultRule { broker, api, fault, times });
    }

    /// Returns the number of requests of this type that the broker has received.
    pub fn request_count(&self, broker: i32, api: ApiKey) -> usize {
        self.state().requests.iter().filter(|entry| **entry == (broker, api)).count()
    }

    pub fn client(&self, dial: &Arc<dyn Dial>) -> Client {
        let server = format!("{}:{}", self.name, PORT + 1);
        let configs = BTreeMap::from([("bootstrap.servers".to_owned(), server)]);
        let config = kafka::ClientConfig::from_configs(&configs).expect("a client");
        Client::for_cluster(config, dial.clone(), self.name.into())
    }

    async fn serve(self, broker: i32, mut stream: DuplexStream) {
        while let Ok(length) = stream.read_i32().await {
            let mut request = vec![0; length as usize];
            stream.read_exact(&mut request).await.expect("the whole request");
            let Some(response) = self.respond(broker, request.into()) else { return };
            stream.write_i32(response.len() as i32).await.expect("the client reads");
            if stream.write_all(&response).await.is_err() {
                return;
            }
        }
    }

    /// Returns the encoded response, or `None` to close the connection.
    fn respond(&self, broker: i32, request: Bytes) -> Option<BytesMut> {
        let (key, version) =
            (i16::from_be_bytes([request[0], request[1]]), i16::from_be_bytes([request[2], request[3]]));
        let api = ApiKey::try_from(key).expect("a known request");
        let mut request = request;
        let header =
            RequestHeader::decode(&mut request, api.request_header_version(version)).expect("a header");
        let mut state = self.state();
        state.requests.push((broker, api));
        let failing = state.fault_rules.iter_mut();
        let mut failing = failing.filter(|f| (f.broker, f.api) == (broker, api) && f.times > 0);
        let fault = failing.next().map(|failing| {
            failing.times -= 1;
            failing.fault
        });
        let code = match fault {
            Some(Fault::Close) => return None,
            Some(Fault::Reject(code)) => code,
            Some(Fault::ApplyAndClose | Fault::ErrorCodes(_) | Fault::ThenSet(_) | Fault::HugeList)
            | None => 0,
        };
        let mut out = BytesMut::new();
        let response = ResponseHeader::default().with_correlation_id(header.correlation_id);
        response.encode(&mut out, api.response_header_version(version)).expect("a header");
        let mut put = |response: &dyn Fn(&mut BytesMut)| response(&mut out);
        match api {
            ApiKey::ApiVersions => put(&|out| api_versions().encode(out, version).expect("encoded")),
            ApiKey::Metadata => {
                let request = m::MetadataRequest::decode(&mut request, version).expect("a request");
                put(&|out| self.metadata(&request, &state.topics).encode(out, version).expect("encoded"));
            }
            ApiKey::DescribeConfigs => {
                put(&|out| closed_by_default(broker).encode(out, version).expect("encoded"))
            }
            ApiKey::DescribeAcls => {
                let hidden = state.hidden.get(&broker).cloned().unwrap_or_default();
                let request = m::DescribeAclsRequest::decode(&mut request, version).expect("a request");
                let query = AclQuery {
                    resource_type: ResourceType::of_code(request.resource_type_filter),
                    covering: request.resource_name_filter.as_deref().map(Into::into),
                    principal: request.principal_filter.as_deref().map(Into::into),
                    permission: Permission::of_code(request.permission_type),
                };
                if matches!(fault, Some(Fault::HugeList))
                    && query.covering.is_none()
                    && query.permission.is_none()
                {
                    return Some(BytesMut::zeroed(HUGE_LIST_BYTES));
                }
                let visible = state.acls.difference(&hidden).filter(|acl| query.matches(acl));
                let visible: Vec<Acl> = visible.cloned().collect();
                if let Some(Fault::ThenSet(acls)) = fault {
                    state.acls = access_rules::fixture::acls(acls);
                }
                put(&|out| described(&visible, code).encode(out, version).expect("encoded"));
            }
            ApiKey::CreateAcls => {
                let request = m::CreateAclsRequest::decode(&mut request, version).expect("a request");
                let codes = match fault {
                    Some(Fault::ErrorCodes(codes)) => codes.to_vec(),
                    _ => vec![code; request.creations.len()],
                };
                let response = create(&mut state.acls, &request, &codes);
                put(&|out| response.encode(out, version).expect("encoded"));
            }
            ApiKey::DeleteAcls => {
                let request = m::DeleteAclsRequest::decode(&mut request, version).expect("a request");
                let response = delete(&mut state.acls, &request, code);
                put(&|out| response.encode(out, version).expect("encoded"));
            }
            other => panic!("unexpected request {other:?}"),
        }
        (!matches!(fault, Some(Fault::ApplyAndClose))).then_some(out)
    }

    /// Every client is a super user.
    fn metadata(&self, request: &m::MetadataRequest, existing: &BTreeSet<String>) -> m::MetadataResponse {
        use m::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
        let broker = |id: i32| {
            let broker = MetadataResponseBroker::default().with_node_id(m::BrokerId(id));
            broker.with_host(text(self.name)).with_port(PORT + id)
        };
        let brokers = (1..=self.brokers).map(broker).collect();
        let names: Vec<&str> = match &request.topics {
            Some(topics) => topics.iter().filter_map(|topic| Some(topic.name.as_ref()?.as_str())).collect(),
            None => existing.iter().map(String::as_str).collect(),
        };
        let topics = names.into_iter().map(|name| {
            MetadataResponseTopic::default()
                .with_name(Some(text(name).into()))
                .with_error_code(if existing.contains(name) { 0 } else { UNKNOWN_TOPIC })
                .with_topic_authorized_operations(i32::MAX)
        });
        m::MetadataResponse::default()
            .with_topics(topics.collect())
            .with_brokers(brokers)
            .with_cluster_id(Some(text(self.name)))
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn api_versions() -> m::ApiVersionsResponse {
    use m::api_versions_response::ApiVersion;
    let apis = [
        (ApiKey::Metadata, 12),
        (ApiKey::DescribeConfigs, 4),
        (ApiKey::DescribeAcls, 3),
        (ApiKey::CreateAcls, 3),
        (ApiKey::DeleteAcls, 3),
    ];
    let api = |(key, version): (ApiKey, i16)| {
        ApiVersion::default().with_api_key(key as i16).with_min_version(version).with_max_version(version)
    };
    m::ApiVersionsResponse::default().with_api_keys(apis.into_iter().map(api).collect())
}

/// Returns the configs of a broker that has super users and does not set `allow.everyone.if.no.acl.found`.
fn closed_by_default(broker: i32) -> m::DescribeConfigsResponse {
    use m::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
    let config = DescribeConfigsResourceResult::default().with_name(text("super.users")).with_value(None);
    let result = DescribeConfigsResult::default().with_resource_name(text(&broker.to_string()));
    m::DescribeConfigsResponse::default().with_results(vec![result.with_configs(vec![config])])
}

fn described(acls: &[Acl], code: i16) -> m::DescribeAclsResponse {
    use m::describe_acls_response::{AclDescription, DescribeAclsResource};
    let resource = |acl: &Acl| {
        let access = AclDescription::default()
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code());
        DescribeAclsResource::default()
            .with_resource_type(acl.resource_type.code())
            .with_resource_name(text(&acl.resource_name))
            .with_pattern_type(acl.pattern_type.code())
            .with_acls(vec![access])
    };
    let resources = if code == 0 { acls.iter().map(resource).collect() } else { Vec::new() };
    m::DescribeAclsResponse::default().with_error_code(code).with_resources(resources)
}

fn create(acls: &mut BTreeSet<Acl>, request: &m::CreateAclsRequest, codes: &[i16]) -> m::CreateAclsResponse {
    use m::create_acls_response::AclCreationResult;
    assert_eq!(request.creations.len(), codes.len());
    let results = request.creations.iter().zip(codes).map(|(entry, code)| {
        if *code == 0 {
            acls.insert(Acl {
                resource_type: ResourceType::of_code(entry.resource_type).expect("known"),
                pattern_type: PatternType::of_code(entry.resource_pattern_type).expect("known"),
                resource_name: entry.resource_name.as_str().into(),
                principal: entry.principal.as_str().into(),
                host: entry.host.as_str().into(),
                operation: Operation::of_code(entry.operation).expect("known"),
                permission: Permission::of_code(entry.permission_type).expect("known"),
            });
        }
        AclCreationResult::default().with_error_code(*code)
    });
    let results = results.collect();
    m::CreateAclsResponse::default().with_results(results)
}

fn delete(acls: &mut BTreeSet<Acl>, request: &m::DeleteAclsRequest, code: i16) -> m::DeleteAclsResponse {
    use m::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
    let results = request.filters.iter().map(|filter| {
        let named =
            |wanted: &Option<StrBytes>, found: &str| wanted.as_deref().is_none_or(|name| name == found);
        let matches = |acl: &&Acl| {
            code == 0
                && filter.resource_type_filter == acl.resource_type.code()
                && filter.pattern_type_filter == acl.pattern_type.code()
                && named(&filter.resource_name_filter, &acl.resource_name)
                && named(&filter.principal_filter, &acl.principal)
                && named(&filter.host_filter, &acl.host)
                && filter.operation == acl.operation.code()
                && filter.permission_type == acl.permission.code()
        };
        let deleted: BTreeSet<Acl> = acls.iter().filter(matches).cloned().collect();
        acls.retain(|acl| !deleted.contains(acl));
        let row = |acl: &Acl| {
            DeleteAclsMatchingAcl::default()
                .with_resource_type(acl.resource_type.code())
                .with_resource_name(text(&acl.resource_name))
                .with_pattern_type(acl.pattern_type.code())
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        };
        DeleteAclsFilterResult::default()
            .with_error_code(code)
            .with_matching_acls(deleted.iter().map(row).collect())
    });
    let results = results.collect();
    m::DeleteAclsResponse::default().with_filter_results(results)
}

/// A dialer for the source and destination clusters.
pub struct FakeDial(pub [FakeKafka; 2]);

impl Dial for FakeDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let found = address.split_once(':').and_then(|(host, port)| {
            let cluster = self.0.iter().find(|cluster| cluster.name == host)?;
            Some((cluster.clone(), port.parse::<i32>().ok()? - PORT))
        });
        Box::pin(async move {
            let (cluster, broker) = found.ok_or(ErrorKind::ConnectionRefused)?;
            let (near, far) = tokio::io::duplex(STREAM_BYTES);
            tokio::spawn(cluster.serve(broker, far));
            Ok(Box::new(near) as BoxedStream)
        })
    }
}
