//! The simulated Kafka clients and their random plans. The runner starts them.

pub(crate) mod acl_admin;
pub(crate) mod config_admin;
pub(crate) mod consumers;
pub(crate) mod kafka_client;
pub(crate) mod offset_commit;
pub(crate) mod options;
pub(crate) mod preload;
pub(crate) mod producer;
pub(crate) mod promoted_clients;
pub(crate) mod promotions;
pub(crate) mod transaction_plan;
pub(crate) mod transactional_producer;
