//! Checks this build against the token, the proofs and the messages of the released commit e6761b88. A relay of
//! that build must keep working with newer nodes, and the reverse. Never change an existing value.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::token::{Token, is_relay_proof, node_proof};
use crate::wire::{self, Command, Greeting, Hello, Report};

const TOKEN: &str = "lockstep-relay:dc.1:4OHi4-Tl5ufo6err7O3u7_Dx8vP09fb3-Pn6-_z9_v8";
const RELAY_PUBLIC_KEY: &str = "gth-BgYVbqn60hSF8qmEN-s2TybmMFmYoiTHemyp86w";
const NODE_KEY: &str = "wABNee5SRj3j6n3DOIDIAOeNI8FEwiNl0N7B9DF8_xg";
/// The TLS session that both proofs cover.
const BINDING: [u8; 32] = [9; 32];
const RELAY_PROOF: &str =
    "mk0XhNgDd5UG57SptoTYaDJI5XXjmQv966QjoFODFMtteq5r4xmdK8i5qTYv864Km69bsKN5O0IiL8tg3ml9DQ";
const NODE_PROOF: &str = "sXVmHPZ9KWNFl-E8U3UyDxqV97IWOeQhNu7P_mtNv1U";

#[test]
fn a_released_token_yields_the_same_keys_and_proofs() {
    let token = Token::parse(TOKEN).unwrap();
    assert_eq!((&*token.name, token.reveal().as_str()), ("dc.1", TOKEN));
    let keys = token.keys();
    assert_eq!(URL_SAFE_NO_PAD.encode(&keys.relay_public_key), RELAY_PUBLIC_KEY);
    assert_eq!(URL_SAFE_NO_PAD.encode(&keys.node_key), NODE_KEY);
    assert_eq!(token.relay_proof(&BINDING), RELAY_PROOF);
    assert_eq!(node_proof(&keys, &BINDING), NODE_PROOF);
    assert!(is_relay_proof(&keys, &BINDING, RELAY_PROOF) && token.accepts_node_proof(&BINDING, NODE_PROOF));
}

/// Reads each message and writes it again. An ignored field or kind would be missing in the result.
async fn assert_unchanged<T: Serialize + DeserializeOwned>(messages: &[&str]) {
    for json in messages {
        let frame = [&u16::try_from(json.len()).unwrap().to_be_bytes()[..], json.as_bytes()].concat();
        let message: T = wire::receive(&mut frame.as_slice()).await.expect(json);
        let mut written = Vec::new();
        wire::send(&mut written, &message).await.unwrap();
        assert_eq!(written.escape_ascii().to_string(), frame.escape_ascii().to_string());
    }
}

#[tokio::test]
async fn every_released_message_is_read_and_written_unchanged() {
    assert_unchanged::<Hello>(&[
        r#"{"relay":"dc.1","proof":"p","session":1,"purpose":{"type":"control","process":{"id":2,"host":"h","version":"0.1.0"},"dialled":"n:7782"}}"#,
        r#"{"relay":"dc.1","proof":"p","session":18446744073709551615,"purpose":{"type":"data","request":3}}"#,
    ])
    .await;
    assert_unchanged::<Greeting>(&[
        r#"{"type":"welcome","proof":"p","node":"n"}"#,
        r#"{"type":"refused","reason":"r"}"#,
    ])
    .await;
    assert_unchanged::<Command>(&[
        r#"{"type":"open","request":4,"address":"b:9092"}"#,
        r#"{"type":"nodes","addresses":["m:7782","n:7782"]}"#,
        r#"{"type":"heartbeat"}"#,
    ])
    .await;
    assert_unchanged::<Report>(&[r#"{"type":"failed","request":5,"reason":"r"}"#, r#"{"type":"heartbeat"}"#])
        .await;
}
