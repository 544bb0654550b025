use proptest::prelude::*;

use super::*;
use crate::ClientConfig;
use crate::config::Credentials;
use crate::config::access::SecretAccess;

const URL: (&str, &str) = (ENDPOINT, "https://login.example/token");
const ID: (&str, &str) = (CLIENT_ID, "id");
const SECRET: (&str, &str) = (CLIENT_SECRET, "MaRkEr");

fn read(pairs: &[(&str, &str)]) -> Result<OAuthLogin, String> {
    let base =
        [("bootstrap.servers", "a:1"), ("security.protocol", "SASL_SSL"), ("sasl.mechanism", "oauthbearer")];
    let configs = base.iter().chain(pairs).map(|(k, v)| (k.to_string(), v.to_string())).collect();
    let config = ClientConfig::from_configs(&configs).map_err(|e| e.to_string())?;
    assert!(!format!("{config:?}").contains("MaRkEr"));
    let Credentials::OAuth(settings) = config.security.sasl.unwrap().credentials else { panic!("not OAuth") };
    settings.resolve(&SecretAccess::default()).map_err(|e| e.to_string())
}

fn jaas(options: &str) -> String {
    format!("org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required {options};")
}

#[test]
fn all_spellings_mean_the_same() {
    let keys = read(&[URL, ID, SECRET, (SCOPE, "a b"), (EXTENSIONS, "pool=p\\,1, cluster=c")]).unwrap();
    assert_eq!(keys.extensions, [("cluster".into(), "c".into()), ("pool".into(), "p,1".into())]);
    let kafka = jaas("clientId=id clientSecret=MaRkEr scope='a b' extension_pool='p,1' extension_cluster=c");
    for handler in &HANDLERS[..2] {
        assert_eq!(read(&[URL, (JAAS, kafka.as_str()), (HANDLER, *handler)]).unwrap(), keys);
    }
    let strimzi = jaas(
        "oauth.token.endpoint.uri='https://login.example/token' oauth.client.id=id oauth.client.secret=MaRkEr \
         oauth.scope='a b' oauth.sasl.extension.pool='p,1' oauth.sasl.extension.cluster=c",
    );
    assert_eq!(read(&[(JAAS, strimzi.as_str()), (HANDLER, HANDLERS[3])]).unwrap(), keys);
    let overridden = kafka.replace("clientId=id", "clientId=other");
    assert_eq!(
        read(&[URL, ID, (JAAS, overridden.as_str())]).unwrap(),
        keys,
        "a config key wins over an option"
    );
}

#[test]
fn a_file_url_names_a_token_file() {
    let file = TokenSource::Given(Field::File(SecretValue::from_file(ENDPOINT, "/run/token").unwrap()));
    for url in ["file:/run/token", "file:///run/token"] {
        assert_eq!(read(&[(ENDPOINT, url)]).unwrap().source, file);
    }
}

#[test]
fn errors_name_the_key_and_the_fix() {
    let bearer = format!("{RETRIEVER_PACKAGE}JwtBearerJwtRetriever");
    let key_file = (assertion::KEY_FILE, "/key.pem");
    let algorithm = "sasl.oauthbearer.assertion.algorithm";
    for (pairs, key, message) in [
        (vec![ID, SECRET], ENDPOINT, "required"),
        (vec![(ENDPOINT, "http://login.example/"), ID, SECRET], ENDPOINT, "must use https"),
        (vec![(ENDPOINT, "https://id:MaRkEr@login.example/"), ID, SECRET], ENDPOINT, "must not contain"),
        (vec![(ENDPOINT, "file:token")], ENDPOINT, "must be the absolute path"),
        (vec![URL, ID, SECRET, ("sasl.password", "MaRkEr")], "sasl.password", "has no effect"),
        (vec![URL, SECRET], CLIENT_ID, "required"),
        (vec![URL, ID], CLIENT_SECRET, "required"),
        (vec![URL, (HANDLER, "com.example.Login")], HANDLER, "the class com.example.Login is not supported"),
        (vec![URL, (HANDLER, "MaRkEr")], HANDLER, "this class is not supported"),
        (vec![URL, (RETRIEVER, "com.example.Get")], RETRIEVER, "the class com.example.Get is not supported"),
        (vec![URL, (RETRIEVER, bearer.as_str())], assertion::KEY_FILE, "required for the jwt-bearer grant"),
        (
            vec![URL, (RETRIEVER, bearer.as_str()), (GRANT_TYPE, "client_credentials")],
            GRANT_TYPE,
            "contradicts",
        ),
        (vec![URL, key_file, (algorithm, "HS256")], algorithm, "must be RS256 or ES256"),
        (vec![URL, ID, SECRET, (EXTENSIONS, "auth=MaRkEr")], EXTENSIONS, "the name of an extension"),
        (
            vec![URL, (JAAS, "PlainLoginModule required password=MaRkEr;")],
            JAAS,
            "sasl.mechanism OAUTHBEARER needs",
        ),
    ] {
        let error = read(&pairs).unwrap_err();
        assert!(error.starts_with(&format!("{key}: {message}")) && !error.contains("MaRkEr"), "{error}");
    }
}

proptest! {
    #[test]
    fn extensions_cannot_add_fields_to_the_message(list in "[ab=,\\\\ \\x01é]{0,12}") {
        if let Ok(login) = read(&[URL, ID, SECRET, (EXTENSIONS, list.as_str())]) {
            for (name, value) in login.extensions {
                prop_assert!(name.chars().all(|c| c.is_ascii_alphabetic()));
                prop_assert!(value.is_ascii() && !value.contains('\x01'));
            }
        }
    }
}
