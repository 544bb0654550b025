//! Checks that the mirrors are closed, and fails back while forgotten producers write.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use rdkafka::producer::{BaseRecord, Producer};

use super::careless::{EarlyReader, check_stray_write_is_refused};
use super::clients::Writer;
use super::names::{LOCAL_USER, Name, ORDERS, SHOP, USERS};
use super::{Company, LIMIT, access};

/// No ACL sync withholds this grant, because it is made in the standby.
pub const STANDBY_GRANT: Name = "ALLOW User:local WRITE TOPIC LITERAL shop.orders";
/// The partitions of the forgotten producers. The first one leaves a transaction open.
pub const FORGOTTEN: [(Name, usize); 2] = [("pay.ledger", 1), (ORDERS, 1)];
const PAUSE: Duration = Duration::from_millis(100);

impl Company {
    pub fn set_read_only(&mut self, is_read_only: bool) -> Result<()> {
        // An open mirror with that grant would rightly not be PROTECTED.
        self.standby().set_grants(&[STANDBY_GRANT], is_read_only)?;
        if is_read_only && self.is_read_only[1 - self.active] {
            return Ok(());
        }
        self.is_read_only[1 - self.active] = is_read_only;
        // A new reverse link inherits the opt-out.
        self.is_read_only[self.active] &= is_read_only;
        self.run(&format!("link update {} --config mirror.read.only={is_read_only}", self.link()))
    }

    /// The shop has its write grant in a former source, and the local user has one in west.
    pub fn check_careless_clients(&self) -> Result<()> {
        self.early_readers.iter().try_for_each(EarlyReader::check)?;
        if self.is_read_only[1 - self.active] {
            for user in [SHOP, LOCAL_USER] {
                check_stray_write_is_refused(self.standby().user(user), ORDERS)?;
            }
        }
        Ok(())
    }

    /// Reports the users who may write to a read-only mirror.
    pub fn writers_of_mirrors(&self) -> Result<Vec<String>> {
        if !self.is_read_only[1 - self.active] {
            return Ok(Vec::new());
        }
        let topics = Vec::from_iter(self.ledger.topics.keys().copied());
        let mut rights = access::rights(self.standby(), &[&USERS[..], &[LOCAL_USER]].concat(), &topics)?;
        rights.retain(|right| right.operation == "WRITE" && topics.contains(&right.resource));
        Ok(rights.iter().map(|right| format!("a read-only mirror allows the {right:?}")).collect())
    }

    /// The company itself denies no writes, so any such ACL on a topic in use is left over.
    pub fn check_is_open(&self) -> Result<()> {
        self.active().wait_metadata()?;
        let mut denies = self.active().acls()?;
        denies.retain(|acl| {
            acl.starts_with("DENY ")
                && self
                    .ledger
                    .topics
                    .keys()
                    .any(|topic| acl.contains(&format!(" WRITE TOPIC LITERAL {topic} ")))
        });
        ensure!(denies.is_empty(), "the clients' cluster still has {denies:?}");
        Ok(())
    }

    /// One forgotten producer keeps writing to the former source, and another leaves a transaction open there.
    pub fn fail_back_with_block(&mut self) -> Result<()> {
        let mut config = self.standby().super_user();
        config.set("transactional.id", "pay.forgotten").set("transaction.timeout.ms", "20000");
        let transactional = Writer::new(config)?;
        transactional.0.init_transactions(LIMIT)?;
        transactional.0.begin_transaction()?;
        let [open, busy] = FORGOTTEN.map(|(topic, index)| (topic, index as i32));
        transactional.send(BaseRecord::to(open.0).partition(open.1).payload("never committed"))?;
        transactional.acknowledged()?;
        let forgotten = &Writer::new(self.standby().user(SHOP))?;
        thread::scope(|scope| {
            let (_running, stopped) = mpsc::channel::<()>();
            scope.spawn(move || {
                let mut number = 0;
                while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                    number += 1;
                    let value = format!("forgotten-{number}");
                    // Only the acknowledged records count.
                    forgotten.send(BaseRecord::to(busy.0).partition(busy.1).payload(&*value)).ok();
                }
            });
            self.fail_back_with(true, "--block-writes")
        })?;
        self.is_read_only[1 - self.active] = true;
        let acknowledged = Vec::from_iter(forgotten.take_deliveries().into_iter().flatten());
        eprintln!("    the forgotten producer has written {} records", acknowledged.len());
        self.ledger.single_copies.extend(acknowledged);
        self.forget_exported()
    }
}
