use proptest::prelude::*;

use super::*;
use crate::auth::machine::fakes::{DENIED, FakeEndpoints, FakeMachine};
use crate::config::access::SecretAccess;
use crate::config::google::GoogleSettings;

const ACCESS: &str = r#"{"access_token":"ya29.dummy","expires_in":3600}"#;
const VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const LOCAL_METADATA: (&str, &str) = ("GCE_METADATA_HOST", "127.0.0.1:2");
const USER: &str = r#"{"type":"authorized_user","client_id":"i","client_secret":"s","refresh_token":"r",
    "token_uri":"http://127.0.0.1:1/token"}"#;

fn read(settings: &GoogleSettings, machine: &[(&str, &str)]) -> Result<GoogleLogin, String> {
    GoogleLogin::read_on(&FakeMachine(machine), settings, &SecretAccess::default()).map_err(|e| e.to_string())
}

/// Checks the form of the token, and returns its account.
async fn account(login: &GoogleLogin, dial: &Arc<dyn Dial>) -> String {
    let token = login.token(dial).await.unwrap();
    let value = token.value.reveal_text();
    let parts: Vec<Vec<u8>> = value.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).unwrap()).collect();
    assert_eq!(parts[0], br#"{"typ":"JWT","alg":"GOOG_OAUTH2_TOKEN"}"#);
    assert_eq!(parts[2], b"ya29.dummy");
    let claims: Value = serde_json::from_slice(&parts[1]).unwrap();
    let email = token.subject().unwrap();
    assert_eq!(claims, json!({"exp": 1_700_003_600, "iat": 1_700_000_000, "scope": "kafka", "sub": email}));
    email
}

#[tokio::test(start_paused = true)]
async fn a_service_account_exchanges_an_assertion_once() {
    let file = json!({
        "type": "service_account",
        "client_email": "mirror@example.com",
        "private_key_id": "k1",
        "private_key": include_str!("dummy-key.pem"),
        "token_uri": "http://127.0.0.1:1/token",
    })
    .to_string();
    let machine = [(VARIABLE, "/key.json"), ("/key.json", file.as_str()), LOCAL_METADATA];
    let login = read(&GoogleSettings::DefaultFile, &machine).unwrap();
    let (endpoints, dial) = FakeEndpoints::start(&[(200, ACCESS)]);
    for _ in 0..2 {
        assert_eq!(account(&login, &dial).await, "mirror@example.com");
    }
    assert_eq!(*endpoints.addresses.lock(), ["127.0.0.1:1"]);
    let request = endpoints.requests.lock()[0].clone();
    let (_, assertion) = request.split_once("grant-type%3Ajwt-bearer&assertion=").unwrap();
    let expected = json!({
        "iss": "mirror@example.com",
        "scope": "https://www.googleapis.com/auth/cloud-platform",
        "aud": "http://127.0.0.1:1/token",
        "iat": 1_700_000_000,
        "exp": 1_700_003_600,
    });
    assert_eq!(Value::Object(jwt::claims(assertion).unwrap()), expected);
}

#[tokio::test(start_paused = true)]
async fn a_user_is_named_by_the_id_token() {
    let machine = [("/home/u/.config/gcloud/application_default_credentials.json", USER)];
    let login = read(&GoogleSettings::DefaultFile, &machine).unwrap();
    let id_token = jwt::unsigned(&json!({"email": "user@example.com"}));
    let response =
        json!({"access_token": "ya29.dummy", "expires_in": 3600, "id_token": id_token}).to_string();
    let (endpoints, dial) = FakeEndpoints::start(&[(200, response.as_str())]);
    assert_eq!(account(&login, &dial).await, "user@example.com");
    let request = endpoints.requests.lock()[0].clone();
    assert!(request.ends_with("grant_type=refresh_token&client_id=i&client_secret=s&refresh_token=r"));

    let (_, dial) = FakeEndpoints::start(&[(200, ACCESS)]);
    assert!(login.token(&dial).await.unwrap_err().message.contains("e-mail address"));
}

#[tokio::test(start_paused = true)]
async fn the_metadata_server_is_asked_only_if_it_is_named_and_allowed() {
    let error = read(&GoogleSettings::DefaultFile, &[LOCAL_METADATA]).unwrap_err();
    assert!(error.contains(VARIABLE) && error.contains("source=metadata-server"), "{error}");
    let error = read(&GoogleSettings::MetadataServer, &[(LOCAL_METADATA.0, DENIED)]).unwrap_err();
    assert!(error.contains("secrets_allow"), "{error}");

    let login = read(&GoogleSettings::MetadataServer, &[LOCAL_METADATA]).unwrap();
    let (endpoints, dial) = FakeEndpoints::start(&[(200, ACCESS), (200, "vm@example.com")]);
    assert_eq!(account(&login, &dial).await, "vm@example.com");
    assert_eq!(*endpoints.addresses.lock(), ["127.0.0.1:2"; 2]);
    assert!(endpoints.requests.lock().iter().all(|request| request.contains("Metadata-Flavor: Google\r\n")));
}

#[tokio::test(start_paused = true)]
async fn a_gke_pod_signs_in_as_its_principal_or_is_told_the_annotation() {
    let login = read(&GoogleSettings::MetadataServer, &[LOCAL_METADATA]).unwrap();
    let pod = "principal://iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/\
               demo.svc.id.goog/subject/ns/kafka/sa/lockstep";
    let (_, dial) = FakeEndpoints::start(&[(200, ACCESS), (200, pod)]);
    assert_eq!(account(&login, &dial).await, pod);
    for (name, expected) in [("demo.svc.id.goog", "return-principal-id-as-email"), ("<html>", "did not name")]
    {
        let (_, dial) = FakeEndpoints::start(&[(200, ACCESS), (200, name)]);
        let error = login.token(&dial).await.unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
}

#[test]
fn errors_name_the_field_and_no_value() {
    for (file, expected) in [
        ("hidden", "not JSON"),
        (r#"{"type":"hidden"}"#, "must be service_account or authorized_user"),
        (r#"{"type":"service_account","client_email":"hidden"}"#, "no private_key"),
    ] {
        let error = GoogleLogin::parse(file.as_bytes()).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
    }
}

proptest! {
    #[test]
    fn a_truncated_file_is_refused(length in 0..USER.len()) {
        prop_assert!(GoogleLogin::parse(&USER.as_bytes()[..length]).is_err());
    }
}
