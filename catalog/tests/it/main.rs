//! What `apply` and the planners promise.

mod acls;
mod apply;
mod events;
mod fail_back;
mod fills;
mod fleet;
mod itself;
mod life;
mod links;
mod placement;
mod positions;
mod recorded;
mod support;
mod voters;
mod writers;
