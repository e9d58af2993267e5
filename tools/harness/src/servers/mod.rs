//! Starts Redis and MongoDB on loopback, and Chromium. The programs come from `PATH`.

mod chromium;
mod mongod;
mod mongodb;
mod redis;
mod secured;

pub use self::{chromium::Chromium, mongod::Mongod, mongodb::Mongo, redis::Redis, secured::SecuredMongo};
