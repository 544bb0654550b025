//! Runs the GSSAPI mechanism (RFC 4752). Kafka uses no security layer, so only TLS protects the later traffic.

use super::{Exchange, Session, shorten};
use crate::auth::kerberos::KerberosProof;
use crate::error::Error;

const NO_SECURITY_LAYER: u8 = 1;

impl Exchange<'_> {
    pub(super) async fn kerberos(&self, proof: &KerberosProof) -> Result<Option<Session>, Error> {
        let unproven = |error: gssapi::Error| {
            self.failed(format!("the broker did not prove its identity: {}", shorten(&error.message)))
        };
        // A broker gives the same message for every cause, and logs the details.
        let refused = |message: &str, fix: &str| self.failed(format!("{}; {fix}", shorten(message)));
        let response = self.send(proof.first_message.clone()).await?;
        if let Some(message) = response.error {
            let fix = "the broker refused the ticket, so synchronize the clocks of the node, the KDC and the brokers, \
                       and check that the broker's keytab has the current key for this host name";
            return Err(refused(&message, fix));
        }
        proof.context.lock().finish(&response.bytes).map_err(unproven)?;
        let (offer, _) = self.step(Vec::new()).await?;
        let offer = proof.context.lock().verify(&offer).map_err(unproven)?;
        if !matches!(offer[..], [layers, _, _, _] if layers & NO_SECURITY_LAYER != 0) {
            return Err(self
                .failed("the broker demands a SASL security layer, which is not supported; use TLS".into()));
        }
        let choice = proof.context.lock().sign(&[NO_SECURITY_LAYER, 0, 0, 0]).map_err(unproven)?;
        let response = self.send(choice).await?;
        match response.error {
            None => Ok(response.session),
            Some(message) => {
                Err(refused(&message, "check the broker's sasl.kerberos.principal.to.local.rules"))
            }
        }
    }
}
