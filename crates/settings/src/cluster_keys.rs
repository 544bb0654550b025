//! The table of config keys of a registered cluster. The doc comment of each key is its help text for users.
//!
//! [`kafka::ClientConfig`] parses the client keys, and validates their values and their combinations.

use catalog::Cluster;
use kafka::config::{CLIENT_ID_DEFAULT, IDLE_MAX_DEFAULT_MS, REQUEST_TIMEOUT_DEFAULT_MS};
use kafka::config::{kerberos, limits};

use super::key::ValueType::{AnyText, Integer, SecretReference, Text};
use super::key::{DefaultValue, Key, Section, declare_keys};

/// A lower capacity is probably a mistake in its unit.
const CAPACITY_BYTES_PER_SECOND_MIN: i64 = 1024 * 1024;

declare_keys! {
    CLIENT_KEYS: "Client keys" {
        /// The brokers to connect to first, as `host:port`, separated by commas. Required.
        BOOTSTRAP_SERVERS = Key::new("bootstrap.servers", Text);
        /// The relay through which the nodes reach the brokers. A cluster with a relay can only be a source.
        RELAY = Key::new(kafka::config::RELAY_KEY, Text);
        /// `true` also sends the requests to the OAuth token endpoint through the relay.
        RELAY_TOKEN_ENDPOINT = Key::boolean(kafka::config::RELAY_TOKEN_ENDPOINT_KEY, false);
        /// The client id that is sent to the brokers.
        CLIENT_ID = Key::new("client.id", Text).with_default_text(CLIENT_ID_DEFAULT);
        /// The rack or zone of the nodes. A source with a `replica.selector.class` then lets Lockstep fetch from a
        /// replica in that rack.
        CLIENT_RACK = Key::new("client.rack", Text);
        /// The longest time for which a connection stays idle, in milliseconds. Lockstep sends a small request after
        /// half of it. Set it below the idle timeout of any load balancer on the way. `-1` and `0` set no limit.
        CONNECTIONS_MAX_IDLE_MS =
            Key::new("connections.max.idle.ms", Text).with_default(DefaultValue::Number(IDLE_MAX_DEFAULT_MS));
        /// The time to wait for a response, in milliseconds, from one second to ten minutes.
        /// A read waits longer while the bytes of a response keep arriving.
        REQUEST_TIMEOUT_MS = Key::new("request.timeout.ms", Text)
            .with_default(DefaultValue::Number(REQUEST_TIMEOUT_DEFAULT_MS as i64));
        /// The size limit of one response that lists topics, ACLs, groups, committed offsets or log sizes.
        LIST_BYTES_MAX =
            Key::integer(limits::LIST_BYTES_KEY, limits::LIST_BYTES_DEFAULT as i64, limits::LIST_BYTES_RANGE);
        /// `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`. Credentials and certificates that the protocol
        /// does not use are rejected.
        SECURITY_PROTOCOL = Key::new("security.protocol", Text).with_default_text("PLAINTEXT");
        /// `SCRAM-SHA-512`, `SCRAM-SHA-256`, `PLAIN`, `GSSAPI`, `OAUTHBEARER` or `AWS_MSK_IAM`. Required with SASL,
        /// unless the other keys describe a Kerberos login.
        SASL_MECHANISM = Key::new("sasl.mechanism", Text);
        /// The SASL user name, or a reference to it. It requires `sasl.password`.
        SASL_USERNAME = Key::new("sasl.username", Text);
        /// The password of `sasl.username`.
        SASL_PASSWORD = Key::new("sasl.password", SecretReference);
        /// A JAAS line for `PlainLoginModule` or `ScramLoginModule`, instead of `sasl.username` and
        /// `sasl.password`, or for `OAuthBearerLoginModule` or `Krb5LoginModule`.
        SASL_JAAS_CONFIG = Key::new("sasl.jaas.config", SecretReference);
        /// The first part of the brokers' Kerberos principals. The default is `serviceName` of the JAAS line, or `kafka`.
        KERBEROS_SERVICE = Key::new(kerberos::SERVICE_KEY, Text);
        /// Lockstep's Kerberos principal. The default is the principal of the keytab or the ticket cache.
        KERBEROS_PRINCIPAL = Key::new(kerberos::PRINCIPAL_KEY, Text);
        /// The absolute path of a keytab. Without this key and a JAAS line, the node's default ticket cache is used.
        KERBEROS_KEYTAB = Key::new(kerberos::KEYTAB_KEY, Text);
        /// The region of an MSK cluster. By default it comes from the broker's name, and then from the node's AWS
        /// settings.
        SASL_AWS_REGION = Key::new("sasl.aws.region", Text);
        /// The only source of the node's AWS credentials: `environment`, `web-identity`, `profile`, `container` or
        /// `instance-metadata`. By default the first four are tried in this order.
        SASL_AWS_CREDENTIALS_SOURCE = Key::new("sasl.aws.credentials.source", Text);
        /// The id of an AWS access key, or a reference to it, instead of the node's AWS credentials.
        SASL_AWS_ACCESS_KEY_ID = Key::new("sasl.aws.access.key.id", Text);
        /// The secret of `sasl.aws.access.key.id`.
        SASL_AWS_SECRET_ACCESS_KEY = Key::new("sasl.aws.secret.access.key", SecretReference);
        /// The session token of `sasl.aws.access.key.id`, if that key is temporary.
        SASL_AWS_SESSION_TOKEN = Key::new("sasl.aws.session.token", SecretReference);
        /// The JSON key of a Google service account, or the JSON credentials of a user. By default the node's
        /// application default credentials file is used.
        SASL_GOOGLE_CREDENTIALS = Key::new("sasl.google.credentials", SecretReference);
        /// `metadata-server` uses the service account of the node's VM or pod, instead of a file.
        SASL_GOOGLE_CREDENTIALS_SOURCE = Key::new("sasl.google.credentials.source", Text);
        /// The trusted CA certificates in PEM, or a reference to them. By default the system's CAs are trusted.
        SSL_TRUSTSTORE_CERTIFICATES = Key::new("ssl.truststore.certificates", Text);
        /// The absolute path of the trusted CA certificates, instead of `ssl.truststore.certificates`. It is a
        /// file in PEM, DER, PKCS12 or JKS, or a directory of PEM files.
        SSL_TRUSTSTORE_LOCATION = Key::new("ssl.truststore.location", Text);
        /// `PEM`, `PKCS12` or `JKS`. The key is optional, because the file's content decides the format.
        SSL_TRUSTSTORE_TYPE = Key::new("ssl.truststore.type", Text);
        /// The client's private key in PEM. It requires `ssl.keystore.certificate.chain`.
        SSL_KEYSTORE_KEY = Key::new("ssl.keystore.key", SecretReference);
        /// The client's certificate chain in PEM, leaf first, or a reference to it.
        SSL_KEYSTORE_CERTIFICATE_CHAIN = Key::new("ssl.keystore.certificate.chain", Text);
        /// The absolute path of a file in PEM, PKCS12 or JKS with the client's private key and certificate
        /// chain, instead of `ssl.keystore.key` and `ssl.keystore.certificate.chain`.
        SSL_KEYSTORE_LOCATION = Key::new("ssl.keystore.location", Text);
        /// `PEM`, `PKCS12` or `JKS`. The key is optional, because the file's content decides the format.
        SSL_KEYSTORE_TYPE = Key::new("ssl.keystore.type", Text);
        /// `https` verifies the broker's host name. `none` or an empty value accepts any host name, and still
        /// verifies the certificate chain.
        SSL_ENDPOINT_IDENTIFICATION =
            Key::new("ssl.endpoint.identification.algorithm", AnyText).with_default_text("https");
        /// The password of a PKCS12 or JKS trust store. A JKS trust store can be read without it.
        SSL_TRUSTSTORE_PASSWORD = Key::new("ssl.truststore.password", SecretReference);
        /// The password of a PKCS12 or JKS key store.
        SSL_KEYSTORE_PASSWORD = Key::new("ssl.keystore.password", SecretReference);
        /// The password of the client's private key. The default is `ssl.keystore.password`.
        SSL_KEY_PASSWORD = Key::new("ssl.key.password", SecretReference);
        /// The allowed TLS versions, separated by commas. By default `TLSv1.2` and `TLSv1.3` are allowed. Older
        /// versions are never used.
        SSL_ENABLED_PROTOCOLS = Key::new("ssl.enabled.protocols", Text);
        /// The highest TLS version, as in the Java client. To require TLS 1.3, use `ssl.enabled.protocols`.
        SSL_PROTOCOL = Key::new("ssl.protocol", Text);
        /// The Java class that gets the token. The key is optional for the handlers of Kafka and Strimzi. An
        /// unknown class is rejected.
        SASL_LOGIN_HANDLER = Key::new("sasl.login.callback.handler.class", Text);
        /// The time that the OAuth token endpoint may take to respond, in milliseconds. A request gets at least 5 s
        /// and at most 120 s.
        SASL_LOGIN_READ_TIMEOUT = Key::new("sasl.login.read.timeout.ms", Text);
        /// The milliseconds that are added to `sasl.login.read.timeout.ms` for connecting to the token endpoint.
        SASL_LOGIN_CONNECT_TIMEOUT = Key::new("sasl.login.connect.timeout.ms", Text);
        /// The URL of the OAuth token endpoint, or `file:PATH` for a file that holds the token. `http` is
        /// accepted only on loopback. A URL with a query is stored and hidden like a secret.
        OAUTH_TOKEN_ENDPOINT_URL = Key::new("sasl.oauthbearer.token.endpoint.url", Text);
        /// The OAuth client id, or a reference to it.
        OAUTH_CLIENT_ID = Key::new("sasl.oauthbearer.client.id", Text);
        /// The OAuth client secret.
        OAUTH_CLIENT_SECRET = Key::new("sasl.oauthbearer.client.secret", SecretReference);
        /// The scopes to request, separated by spaces.
        OAUTH_SCOPE = Key::new("sasl.oauthbearer.scope", Text);
        /// The SASL extensions, as `NAME=VALUE`, separated by commas.
        OAUTH_EXTENSIONS = Key::new("sasl.oauthbearer.extensions", Text);
        /// `client_credentials` (the default) or `urn:ietf:params:oauth:grant-type:jwt-bearer`.
        OAUTH_GRANT_TYPE = Key::new("sasl.oauthbearer.grant.type", Text);
        /// Java's way to choose the grant: Kafka's `ClientCredentialsJwtRetriever`, `JwtBearerJwtRetriever`,
        /// `FileJwtRetriever` or `DefaultJwtRetriever`, with its package.
        OAUTH_RETRIEVER = Key::new("sasl.oauthbearer.jwt.retriever.class", Text);
        /// `true` URL-encodes the client id and the secret in the Authorization header, as RFC 6749 requires.
        OAUTH_URLENCODE = Key::new("sasl.oauthbearer.header.urlencode", Text).with_default_text("false");
        /// The absolute path of a file with a signed assertion. It takes precedence over a private key and a secret.
        OAUTH_ASSERTION_FILE = Key::new("sasl.oauthbearer.assertion.file", Text);
        /// The absolute path of the private key that signs assertions. It takes precedence over a secret.
        OAUTH_KEY_FILE = Key::new("sasl.oauthbearer.assertion.private.key.file", Text);
        /// The private key that signs assertions, in PEM, instead of a file.
        OAUTH_KEY_PEM = Key::new("sasl.oauthbearer.assertion.private.key.pem", SecretReference);
        /// The passphrase of the private key that signs assertions.
        OAUTH_KEY_PASSPHRASE = Key::new("sasl.oauthbearer.assertion.private.key.passphrase", SecretReference);
        /// `RS256` for an RSA key, or `ES256` for a P-256 key.
        OAUTH_ALGORITHM = Key::new("sasl.oauthbearer.assertion.algorithm", Text).with_default_text("RS256");
        /// The absolute path of a JSON file whose objects `header` and `payload` are added to each assertion.
        OAUTH_TEMPLATE = Key::new("sasl.oauthbearer.assertion.template.file", Text);
        /// The issuer of an assertion.
        OAUTH_CLAIM_ISS = Key::new("sasl.oauthbearer.assertion.claim.iss", Text);
        /// The subject of an assertion.
        OAUTH_CLAIM_SUB = Key::new("sasl.oauthbearer.assertion.claim.sub", Text);
        /// The audience of an assertion.
        OAUTH_CLAIM_AUD = Key::new("sasl.oauthbearer.assertion.claim.aud", Text);
        /// The lifetime of an assertion in seconds, at most a day.
        OAUTH_CLAIM_EXP =
            Key::new("sasl.oauthbearer.assertion.claim.exp.seconds", Text).with_default_text("300");
        /// The number of seconds for which an assertion is valid before it is signed, at most an hour.
        OAUTH_CLAIM_NBF =
            Key::new("sasl.oauthbearer.assertion.claim.nbf.seconds", Text).with_default_text("60");
        /// `true` gives each assertion a random id.
        OAUTH_CLAIM_JTI =
            Key::new("sasl.oauthbearer.assertion.claim.jti.include", Text).with_default_text("false");
        /// The absolute path of the CA certificates of the token endpoint. By default the cluster's trust store
        /// is used. The system's CAs are always trusted as well.
        HTTPS_CA_LOCATION = Key::new("https.ca.location", Text);
        /// The CA certificates of the token endpoint in PEM, instead of `https.ca.location`.
        HTTPS_CA_PEM = Key::new("https.ca.pem", Text);
    }

    REGISTRY_KEYS: "Schema registry" {
        /// The URLs of the cluster's schema registry, separated by commas. A URL can have a path. With `USER:PASSWORD@`
        /// in a URL, the value is stored and hidden like a secret. Only a link with `schema.sync.enable` uses it.
        REGISTRY_URL = Key::new(kafka::registry::URL_KEY, Text).live();
        /// `USER_INFO`, `URL`, or `SASL_INHERIT` for the user and password of the brokers. By default the credentials
        /// that are set decide.
        REGISTRY_BASIC_SOURCE = Key::new("basic.auth.credentials.source", Text).live();
        /// The login to the registry, as `USER:PASSWORD`.
        REGISTRY_USER_INFO = Key::new("basic.auth.user.info", SecretReference).live();
        /// `STATIC_TOKEN`, `OAUTHBEARER`, or `SASL_OAUTHBEARER_INHERIT` for the OAuth settings of the brokers.
        REGISTRY_BEARER_SOURCE = Key::new("bearer.auth.credentials.source", Text).live();
        /// A bearer token for the registry.
        REGISTRY_TOKEN = Key::new("bearer.auth.token", SecretReference).live();
        /// Like `sasl.oauthbearer.token.endpoint.url`, for the registry.
        REGISTRY_ISSUER_URL = Key::new(kafka::registry::ISSUER_KEY, Text).live();
        /// The OAuth client id for the registry, or a reference to it.
        REGISTRY_CLIENT_ID = Key::new("bearer.auth.client.id", Text).live();
        /// The OAuth client secret for the registry.
        REGISTRY_CLIENT_SECRET = Key::new("bearer.auth.client.secret", SecretReference).live();
        /// The scopes to request for the registry, separated by spaces.
        REGISTRY_SCOPE = Key::new("bearer.auth.scope", Text).live();
        /// The registry's id in Confluent Cloud.
        REGISTRY_LOGICAL_CLUSTER = Key::new("bearer.auth.logical.cluster", Text).live();
        /// The identity pool in Confluent Cloud.
        REGISTRY_IDENTITY_POOL = Key::new("bearer.auth.identity.pool.id", Text).live();
        /// Like `ssl.truststore.certificates`, for the registry.
        REGISTRY_TRUSTSTORE_CERTIFICATES = Key::new("schema.registry.ssl.truststore.certificates", Text).live();
        /// Like `ssl.truststore.location`, for the registry.
        REGISTRY_TRUSTSTORE_LOCATION = Key::new("schema.registry.ssl.truststore.location", Text).live();
        /// Like `ssl.truststore.type`, for the registry.
        REGISTRY_TRUSTSTORE_TYPE = Key::new("schema.registry.ssl.truststore.type", Text).live();
        /// Like `ssl.truststore.password`, for the registry.
        REGISTRY_TRUSTSTORE_PASSWORD =
            Key::new("schema.registry.ssl.truststore.password", SecretReference).live();
        /// Like `ssl.keystore.key`, for the registry.
        REGISTRY_KEYSTORE_KEY = Key::new("schema.registry.ssl.keystore.key", SecretReference).live();
        /// Like `ssl.keystore.certificate.chain`, for the registry.
        REGISTRY_KEYSTORE_CERTIFICATE_CHAIN =
            Key::new("schema.registry.ssl.keystore.certificate.chain", Text).live();
        /// Like `ssl.keystore.location`, for the registry.
        REGISTRY_KEYSTORE_LOCATION = Key::new("schema.registry.ssl.keystore.location", Text).live();
        /// Like `ssl.keystore.type`, for the registry.
        REGISTRY_KEYSTORE_TYPE = Key::new("schema.registry.ssl.keystore.type", Text).live();
        /// Like `ssl.keystore.password`, for the registry.
        REGISTRY_KEYSTORE_PASSWORD = Key::new("schema.registry.ssl.keystore.password", SecretReference).live();
        /// Like `ssl.key.password`, for the registry.
        REGISTRY_KEY_PASSWORD = Key::new("schema.registry.ssl.key.password", SecretReference).live();
        /// Like `ssl.endpoint.identification.algorithm`, for the registry.
        REGISTRY_ENDPOINT_IDENTIFICATION =
            Key::new("schema.registry.ssl.endpoint.identification.algorithm", AnyText).live();
        /// Like `ssl.enabled.protocols`, for the registry.
        REGISTRY_ENABLED_PROTOCOLS = Key::new("schema.registry.ssl.enabled.protocols", Text).live();
        /// Like `ssl.protocol`, for the registry.
        REGISTRY_PROTOCOL = Key::new("schema.registry.ssl.protocol", Text).live();
    }

    DESTINATION_KEYS: "Limits of a destination" {
        /// The maximum number of links that have this cluster as their destination. Each link has its own
        /// connections to every broker.
        LINKS_MAX = Key::integer(Cluster::LINKS_MAX_KEY, Cluster::LINKS_MAX_DEFAULT as i64, (1, 1_000)).live();
        /// The largest request that the brokers accept, for brokers that do not report `socket.request.max.bytes`.
        /// A lower reported value takes precedence. Without either, 100 MiB is assumed.
        REQUEST_BYTES_MAX = Key::new(
            limits::REQUEST_BYTES_KEY,
            Integer { min: limits::REQUEST_BYTES_RANGE.0, max: limits::REQUEST_BYTES_RANGE.1 },
        );
        /// The time for which the brokers remember a producer, for brokers that do not report
        /// `producer.id.expiration.ms`. A lower reported value takes precedence. Without either, a day is assumed.
        PRODUCER_EXPIRATION_MS = Key::new(
            limits::PRODUCER_EXPIRATION_KEY,
            Integer { min: limits::PRODUCER_EXPIRATION_RANGE.0, max: limits::PRODUCER_EXPIRATION_RANGE.1 },
        );
        /// The rate at which clients and mirrors together may write to the cluster. Mirrors use what the clients
        /// leave. Each byte counts once, regardless of the number of replicas. By default there is no limit.
        CAPACITY = Key::new(
            "throttle.capacity.bytes.per.second",
            Integer { min: CAPACITY_BYTES_PER_SECOND_MIN, max: i64::MAX },
        )
        .live();
    }
}

/// Returns the keys that say how to reach a cluster and its registry. A link without a registered source has them too.
pub fn connection_keys() -> impl Iterator<Item = &'static Key> {
    CLIENT_KEYS.keys.iter().chain(REGISTRY_KEYS.keys)
}

/// Returns every key of the table.
pub fn all() -> impl Iterator<Item = &'static Key> {
    SECTIONS.iter().flat_map(|section| section.keys)
}
