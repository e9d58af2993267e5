//! Starts Redis and MongoDB on loopback, `PostgreSQL` and Chromium. The programs come from `PATH`.

mod chromium;
mod mongod;
mod mongodb;
mod postgres;
mod redis;
mod secured;

pub use self::{
    chromium::Chromium, mongod::Mongod, mongodb::Mongo, postgres::Postgres, redis::Redis,
    secured::SecuredMongo,
};
