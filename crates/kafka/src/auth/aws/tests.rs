use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::auth::http::HttpResponse;
use crate::auth::machine::fakes::{DENIED, FakeEndpoints, FakeMachine};
use crate::config::Keys;
use crate::config::aws::{KEY_ID, SECRET_KEY, SESSION_TOKEN};

type Pairs<'a> = &'a [(&'a str, &'a str)];

const HOST: &str = "b-1.demo.abc123.c2.kafka.eu-west-1.amazonaws.com";
const BROKER: &str = "b-1.demo.abc123.c2.kafka.eu-west-1.amazonaws.com:9098";
const SECRET: &str = "dummy/secret+key";
const SESSION: &str = "dummy/session+token==";
const STATIC: Pairs<'static> = &[(KEY_ID, "AKIDDUMMY"), (SECRET_KEY, SECRET)];
const LOCAL_STS: (&str, &str) = ("AWS_ENDPOINT_URL_STS", "http://127.0.0.1:1");
const LOCAL_INSTANCE: (&str, &str) = ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:2/");
const LOCAL_CONTAINER: (&str, &str) =
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:3/v1/credentials");
/// Both keys expire one hour after the start of the fake clock.
const STS_KEY: &str = "<R><Credentials><AccessKeyId>ASIASTS</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
    <SessionToken>\n t \n</SessionToken><Expiration>2023-11-14T23:13:20.000Z</Expiration></Credentials></R>";
const JSON_KEY: &str =
    r#"{"AccessKeyId":"ASIAJSON","SecretAccessKey":"s","Token":"t","Expiration":"2023-11-14T23:13:20Z"}"#;

fn read(keys: Pairs<'_>, options: Pairs<'_>, machine: Pairs<'_>) -> Result<AwsLogin, String> {
    let configs: BTreeMap<String, String> =
        keys.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
    let settings = AwsSettings::from_keys(&Keys(&configs)).map_err(|error| error.to_string())?;
    let option =
        |name: &str| options.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
    AwsLogin::read_on(&FakeMachine(machine), &settings, &option, &SecretAccess::default())
        .map_err(|error| error.to_string())
}

fn refusal(keys: Pairs<'_>, options: Pairs<'_>, machine: Pairs<'_>) -> String {
    read(keys, options, machine).err().expect("a refusal")
}

/// Returns the id of the access key that signs a login.
async fn signing_key(login: &AwsLogin, dial: &Arc<dyn Dial>) -> Result<String, HttpError> {
    let json: Value = serde_json::from_slice(&login.payload(dial, BROKER).await?).unwrap();
    Ok(json["x-amz-credential"].as_str().unwrap().split('/').next().unwrap().to_owned())
}

fn at(time: &str) -> SystemTime {
    humantime::parse_rfc3339(time).unwrap()
}

// The next three tests compare with the output of software.amazon.msk:aws-msk-iam-auth 2.4.0 and its AWS SDK.

#[test]
fn payloads_equal_those_of_the_aws_library() {
    let signed = |key: AccessKey, time: &str| -> Value {
        serde_json::from_slice(&payload(&key, HOST, "eu-west-1", at(time))).unwrap()
    };
    let expected = serde_json::json!({
        "x-amz-date": "20261226T200053Z",
        "x-amz-signedheaders": "host",
        "x-amz-signature": "ea98f18718826a7e1f8bd030ce01fd12d7d83428de21ffd7ede47e7dcd4b90de",
        "host": HOST,
        "action": "kafka-cluster:Connect",
        "x-amz-expires": "900",
        "x-amz-security-token": SESSION,
        "version": "2020_10_22",
        "x-amz-algorithm": "AWS4-HMAC-SHA256",
        "x-amz-credential": "ASIADUMMY/20261226/eu-west-1/kafka-cluster/aws4_request",
        "user-agent": "lockstep",
    });
    assert_eq!(signed(AccessKey::new("ASIADUMMY", SECRET, Some(SESSION)), "2026-12-26T20:00:53Z"), expected);
    let permanent = signed(AccessKey::new("AKIDDUMMY", SECRET, None), "2026-12-26T20:00:52Z");
    assert_eq!(
        permanent["x-amz-signature"],
        "715d1c07189591672eee64b71c8449fa8171ee1fb478212826785b2e79ceef83"
    );
    assert!(permanent.get("x-amz-security-token").is_none());
}

#[test]
fn a_token_has_the_parameters_and_signature_of_the_aws_library() {
    let key = AccessKey::new("ASIADUMMY", SECRET, Some(SESSION));
    let url = URL_SAFE_NO_PAD.decode(token(&key, "eu-west-1", at("2026-12-26T20:00:53Z")).reveal()).unwrap();
    assert_eq!(
        String::from_utf8(url).unwrap(),
        "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
         &X-Amz-Algorithm=AWS4-HMAC-SHA256\
         &X-Amz-Credential=ASIADUMMY%2F20261226%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
         &X-Amz-Date=20261226T200053Z&X-Amz-Expires=900&X-Amz-Security-Token=dummy%2Fsession%2Btoken%3D%3D\
         &X-Amz-SignedHeaders=host\
         &X-Amz-Signature=d6b67c0e6cef509e275d799b0994f46bd8b572b101c686df2ee045f8e0eec42e\
         &User-Agent=lockstep"
    );
}

#[test]
fn a_request_to_sts_has_the_signature_of_the_aws_library() {
    let key = AccessKey::new("ASIADUMMY", SECRET, Some(SESSION));
    let signer = Signer::new(&key, "eu-west-1", "sts", at("2023-11-14T22:13:20Z"));
    let headers = signer.form_headers("sts.eu-west-1.amazonaws.com", "Action=AssumeRole&Version=2011-06-15");
    assert_eq!(
        headers.last().unwrap().1,
        "AWS4-HMAC-SHA256 Credential=ASIADUMMY/20231114/eu-west-1/sts/aws4_request, \
         SignedHeaders=content-type;host;x-amz-date;x-amz-security-token, \
         Signature=c087804dbe1e3d27f74bdc0c9206e978c63f0d2d6226fd6786b0f4d94ad9ea12"
    );
}

#[test]
fn the_region_comes_from_the_key_then_the_broker_then_the_node() {
    let region = |keys: Pairs<'_>, machine: Pairs<'_>, address: &str| {
        let login = read(&[STATIC, keys].concat(), &[], machine).unwrap();
        login.region(address).map(str::to_owned).unwrap_or_else(|error| error.message)
    };
    let node = [("AWS_REGION", "us-east-2")];
    assert_eq!(region(&[(REGION, "AP-South-1")], &node, BROKER), "ap-south-1");
    assert_eq!(region(&[], &node, BROKER), "eu-west-1");
    assert_eq!(
        region(&[], &node, "boot-a.c1.kafka-serverless.us-gov-west-1.amazonaws.com:1"),
        "us-gov-west-1"
    );
    assert_eq!(region(&[], &node, "my-broker-1.example.com:9098"), "us-east-2");
    assert_eq!(region(&[], &[("/home/u/.aws/config", "[default]\nregion=sa-east-1")], "a:1"), "sa-east-1");
    assert!(region(&[], &[], "a:1").ends_with("set sasl.aws.region"));
}

#[test]
fn a_region_cannot_redirect_requests_to_another_host() {
    for region in ["s3", "s3-us-west-2", "example.com/", "eu-west-1.example.com#", "eu-west-1@a"] {
        assert!(refusal(&[(REGION, region)], &[], &[]).contains("must be an AWS region"), "{region}");
        assert!(
            refusal(STATIC, &[("awsStsRegion", region)], &[]).contains("must be an AWS region"),
            "{region}"
        );
    }
    let sts = |options: Pairs<'_>, region: &str| read(STATIC, options, &[]).unwrap().request(region).sts.url;
    assert_eq!(sts(&[], "eu-west-1"), "https://sts.eu-west-1.amazonaws.com");
    assert_eq!(sts(&[], "cn-north-1"), "https://sts.cn-north-1.amazonaws.com.cn");
    assert_eq!(sts(&[("awsStsRegion", "aws-global")], "eu-west-1"), "https://sts.amazonaws.com");
    assert_eq!(sts(&[("awsShouldUseFips", "true")], "us-east-2"), "https://sts-fips.us-east-2.amazonaws.com");
}

#[test]
fn errors_name_the_setting_and_no_value() {
    let check = |keys: Pairs<'_>, options: Pairs<'_>, machine: Pairs<'_>, expected: &str| {
        let error = refusal(keys, options, machine);
        assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
    };
    let instance = [(SOURCE, "instance-metadata")];
    check(&[(KEY_ID, "hidden")], &[], &[], "sasl.aws.secret.access.key: required");
    check(&[(SESSION_TOKEN, "hidden")], &[], &[], "sasl.aws.access.key.id: required");
    check(&[(SOURCE, "hidden")], &[], &[], "must be one of");
    check(&[STATIC, &instance[..]].concat(), &[], &[], "not both");
    check(STATIC, &[("awsProfileName", "hidden")], &[], "awsProfileName conflicts");
    check(&[], &[("awsProfileName", "hidden")], &[], "the profile that awsProfileName names is missing");
    check(&[], &[("awsRoleAccessKeyId", "hidden")], &[], "need each other");
    check(&[], &[], &[("AWS_ACCESS_KEY_ID", "hidden"), LOCAL_CONTAINER], "AWS_SECRET_ACCESS_KEY is not set");
    check(&[], &[], &[(LOCAL_CONTAINER.0, "http://hidden.example/")], "must use https");
    check(&[], &[], &[("/home/u/.aws/config", "[default]\ncredential_process=hidden")], "not supported");
    let cycle = "[default]\nrole_arn=hidden\nsource_profile=b\n[b]\nrole_arn=hidden\nsource_profile=default";
    check(&[], &[], &[("/home/u/.aws/credentials", cycle)], "cycle");
    check(&instance, &[], &[("AWS_EC2_METADATA_DISABLED", "TRUE")], "AWS_EC2_METADATA_DISABLED is true");
    check(&instance, &[], &[("AWS_EC2_METADATA_DISABLED", DENIED)], "secrets_allow");
}

#[tokio::test]
async fn the_default_chain_has_an_order_and_never_dials_instance_metadata() {
    let machine = [
        ("AWS_ACCESS_KEY_ID", "AKIDENV"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"),
        ("/home/u/.aws/credentials", "[default]\naws_access_key_id=AKIDFILE\naws_secret_access_key=s"),
        LOCAL_CONTAINER,
        ("AWS_SECRET_ACCESS_KEY", "s"),
        ("AWS_ROLE_ARN", "arn:aws:iam::1:role/r"),
        ("/token", "web.identity.token\n"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "/token"),
        LOCAL_STS,
        LOCAL_INSTANCE,
    ];
    let (endpoints, dial) = FakeEndpoints::start(&[(200, STS_KEY), (200, JSON_KEY)]);
    for (skipped, expected) in ["AKIDENV", "ASIASTS", "AKIDFILE", "ASIAJSON"].into_iter().enumerate() {
        let login = read(&[], &[], &machine[skipped..]).unwrap();
        assert_eq!(signing_key(&login, &dial).await.unwrap(), expected);
    }
    let error = refusal(&[], &[], &machine[4..]);
    for part in ["environment (", "web-identity (", "profile (", "container (", "source=instance-metadata"] {
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(*endpoints.addresses.lock(), ["127.0.0.1:1", "127.0.0.1:3"]);
    let requests = endpoints.requests.lock().clone();
    assert!(requests[0].ends_with("RoleSessionName=lockstep&WebIdentityToken=web.identity.token"));
    assert!(requests[1].contains("Authorization: web.identity.token\r\n"));
}

#[tokio::test]
async fn named_instance_metadata_is_asked_with_a_session() {
    let (endpoints, dial) = FakeEndpoints::start(&[(200, "session"), (200, "mirror\n"), (200, JSON_KEY)]);
    let login = read(&[(SOURCE, "Instance-Metadata")], &[], &[LOCAL_INSTANCE]).unwrap();
    assert_eq!(signing_key(&login, &dial).await.unwrap(), "ASIAJSON");
    assert_eq!(*endpoints.addresses.lock(), ["127.0.0.1:2"; 3]);
    let requests = endpoints.requests.lock().clone();
    assert!(requests[0].starts_with("PUT /latest/api/token "));
    assert!(requests[2].starts_with("GET /latest/meta-data/iam/security-credentials/mirror "));
    assert!(requests[2].to_ascii_lowercase().contains("x-aws-ec2-metadata-token: session\r\n"));
}

#[tokio::test]
async fn a_role_is_assumed_with_the_key_of_the_step_before() {
    let (endpoints, dial) = FakeEndpoints::start(&[(200, JSON_KEY), (200, STS_KEY)]);
    let options = [("awsRoleArn", "arn:aws:iam::1:role/r"), ("awsRoleExternalId", "x y")];
    let login = read(&[], &options, &[LOCAL_CONTAINER, LOCAL_STS]).unwrap();
    assert_eq!(signing_key(&login, &dial).await.unwrap(), "ASIASTS");
    let request = endpoints.requests.lock()[1].clone();
    assert!(request.contains("Credential=ASIAJSON/20231114/eu-west-1/sts/aws4_request"), "{request}");
    assert!(
        request
            .ends_with("RoleArn=arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fr&RoleSessionName=lockstep&ExternalId=x%20y")
    );
}

#[tokio::test(start_paused = true)]
async fn a_temporary_key_is_cached_and_renewed_before_it_expires() {
    let next = JSON_KEY.replace("ASIAJSON", "ASIANEXT").replace("14T23", "15T23");
    let (endpoints, dial) = FakeEndpoints::start(&[(200, JSON_KEY), (200, next.as_str())]);
    let login = read(&[], &[], &[LOCAL_CONTAINER]).unwrap();
    for _ in 0..2 {
        assert_eq!(signing_key(&login, &dial).await.unwrap(), "ASIAJSON");
    }
    assert_eq!(endpoints.addresses.lock().len(), 1);
    tokio::time::sleep(Duration::from_secs(50 * 60)).await;
    assert_eq!(endpoints.addresses.lock().len(), 2);
    assert_eq!(signing_key(&login, &dial).await.unwrap(), "ASIANEXT");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_issued_after_its_expiry_signs_until_a_newer_one_exists() {
    let old = JSON_KEY.replace("ASIAJSON", "ASIAOLD").replace("14T23", "14T21");
    let (_, dial) = FakeEndpoints::start(&[(200, old.as_str()), (200, JSON_KEY)]);
    let login = read(&[], &[], &[LOCAL_CONTAINER]).unwrap();
    assert_eq!(signing_key(&login, &dial).await.unwrap(), "ASIAOLD");
    assert!(login.token(&dial, BROKER).await.unwrap().expires_at > dial.now());
    assert!(login.key_problem(&dial, BROKER).unwrap().contains("this machine's clock"));
    tokio::time::sleep(EXPIRED_KEY_LIFETIME).await;
    assert_eq!(signing_key(&login, &dial).await.unwrap(), "ASIAJSON");
    assert_eq!(login.key_problem(&dial, BROKER), None);
}

#[tokio::test(start_paused = true)]
async fn the_last_key_signs_during_an_outage_and_a_refusal_names_the_outage() {
    let (endpoints, dial) = FakeEndpoints::start(&[(200, JSON_KEY)]);
    let login = read(&[], &[], &[LOCAL_CONTAINER]).unwrap();
    signing_key(&login, &dial).await.unwrap();
    // Clusters share the key, so one broker's refusal must not withhold it from the others.
    for is_accepted in [true, false] {
        login.report(&dial, BROKER, is_accepted);
        tokio::time::sleep(Duration::from_secs(2 * 3600)).await;
        let attempts = endpoints.addresses.lock().len();
        assert_eq!(signing_key(&login, &dial).await.unwrap(), "ASIAJSON");
        assert!(endpoints.addresses.lock().len() > attempts, "the login tries to renew the key");
    }
    let problem = login.key_problem(&dial, BROKER).unwrap();
    assert!(problem.contains("has expired") && problem.contains("is unreachable"), "{problem}");
}

#[tokio::test(start_paused = true)]
async fn a_rotated_token_file_keeps_the_key_and_serves_the_next_renewal() {
    for (variable, key) in
        [("AWS_WEB_IDENTITY_TOKEN_FILE", STS_KEY), ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", JSON_KEY)]
    {
        let (endpoints, dial) = FakeEndpoints::start(&[(200, key), (200, key)]);
        let sign = async |file: &str, token: &str| {
            let machine =
                [(variable, file), (file, token), ("AWS_ROLE_ARN", "r"), LOCAL_STS, LOCAL_CONTAINER];
            signing_key(&read(&[], &[], &machine).unwrap(), &dial).await
        };
        sign("/token", "first").await.unwrap();
        sign("/token", "second").await.unwrap();
        assert_eq!(endpoints.requests.lock().len(), 1, "{variable}");
        tokio::time::sleep(Duration::from_secs(40 * 60)).await;
        assert!(endpoints.requests.lock()[1].contains("second"), "{variable}");
        assert!(sign("/other", "third").await.is_err(), "another file is another identity");
    }
}

#[tokio::test]
async fn bad_responses_are_named_and_not_quoted() {
    let denied = "<Error><Code>AccessDenied</Code><Message>hidden</Message></Error>";
    for (status, body, expected) in
        [(403, denied, "status 403, AccessDenied"), (200, "hidden", "without an access key")]
    {
        let (_, dial) = FakeEndpoints::start(&[(status, body)]);
        let login = read(STATIC, &[("awsRoleArn", "hidden")], &[LOCAL_STS]).unwrap();
        let error = signing_key(&login, &dial).await.unwrap_err();
        assert!(error.message.contains(expected) && !error.message.contains("hidden"), "{error}");
    }
    assert!(check_confirmation(br#"{"version":"2020_10_22","request-id":"a"}"#).is_ok());
    assert!(check_confirmation(b"").is_err());
}

#[test]
fn only_the_comments_of_a_credentials_file_may_have_bytes_that_cannot_be_decoded() {
    let file = "# \u{fffd}\n[default] # \u{fffd}\naws_access_key_id=A ; \u{fffd}\naws_secret_access_key=s";
    assert!(read(&[], &[], &[("/home/u/.aws/credentials", file)]).is_ok());
    let message = refusal(&[], &[], &[("/home/u/.aws/credentials", &format!("{file}\u{fffd}"))]);
    assert!(message.contains("~/.aws/credentials: line 4: a character is not valid UTF-8"), "{message}");
    let token = [("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), ("AWS_ROLE_ARN", "r"), ("/token", "t\0o\0")];
    assert!(refusal(&[], &[], &token).contains("line 1: the text has a zero byte"));
}

#[test]
fn profiles_are_merged_and_service_settings_are_skipped() {
    let config =
        "[profile a] # note\r\n region = eu-west-1 ; note\n s3 =\n   region = other\n key=1\n[b]\nkey=2";
    let profiles = profile::parse(config, "; note\n[ a ]\nKEY = x=#y");
    assert_eq!(profiles.keys().collect::<Vec<_>>(), ["a"]);
    let settings: Vec<_> =
        profiles["a"].iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    assert_eq!(settings, [("key", "x=#y"), ("region", "eu-west-1")]);
}

proptest! {
    #[test]
    fn a_written_profile_is_read_back(
        name in "[a-z0-9_.-]{1,12}",
        settings in prop::collection::btree_map("[a-z_]{1,12}", "[A-Za-z0-9/+=:]{1,40}", 1..6),
    ) {
        let lines: Vec<String> = settings.iter().map(|(key, value)| format!("{key} = {value}")).collect();
        let profiles = profile::parse(&format!("[profile {name}]\n{}", lines.join("\n")), "");
        prop_assert_eq!(&profiles[&name], &settings);
    }

    #[test]
    fn no_text_breaks_the_parsers(text in "(\\[a\\]|[\\[\\]= #;\\n<>]|<Code>|<Expiration>|\\PC){0,60}") {
        profile::parse(&text, &text);
        prop_assert!(region_in_name(&text).is_none_or(is_region));
        let response = HttpResponse { status: 200, body: text.into(), retry_after: Duration::ZERO };
        prop_assert!(fetch::from_sts_response(&response).is_err());
    }
}
