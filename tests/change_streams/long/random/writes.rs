//! Random writes. They go to few documents, so that a document often changes again before its event is read.

use fastrand::Rng;
use mongodb::{
    ClientSession, Database,
    bson::{RawArrayBuf, RawDocumentBuf, Timestamp, rawbson, rawdoc},
};

use super::{
    cluster::keep_images,
    documents::{Value, document, huge, id, key, one_in, pick, value},
};

/// The first one has pre- and post-images, and is sharded. The second has neither.
pub(super) const COLLECTIONS: [&str; 2] = ["orders", "notes"];

pub(super) struct Writer {
    rng: Rng,
    shop: Database,
    session: ClientSession,
    /// The collection and `_id` of documents that may exist.
    known: Vec<(&'static str, Value)>,
    huge_values_left: u8,
}

impl Writer {
    /// Empties the collections.
    pub(super) async fn new(shop: Database, mut rng: Rng) -> Self {
        let mut writer = Self {
            huge_values_left: pick(&mut rng, [0, 0, 0, 0, 1, 2]),
            session: shop.client().start_session().await.unwrap(),
            known: Vec::new(),
            rng,
            shop,
        };
        for collection in COLLECTIONS {
            let all = rawdoc! { "delete": collection, "deletes": [{ "q": {}, "limit": 0 }] };
            assert!(writer.send(all).await);
        }
        writer
    }

    /// No write so far is later than this.
    pub(super) fn time(&self) -> Timestamp {
        self.session.operation_time().unwrap()
    }

    pub(super) async fn write_some(&mut self) {
        for _ in 0..self.rng.u8(3..12) {
            match self.rng.u8(..60) {
                0..=7 => self.transaction().await,
                8 => {
                    keep_images(&self.shop, false).await;
                    self.write().await;
                    keep_images(&self.shop, true).await;
                }
                9 => self.shop.collection::<()>("notes").drop().await.unwrap(),
                _ => drop(self.write().await),
            }
        }
    }

    /// Makes events that pass each filter, so that a follower has something to reach after the last random event.
    pub(super) async fn finish(&mut self) {
        let insert =
            rawdoc! { "insert": "orders", "documents": [{ "_id": "last", "status": "new", "total": 1 }] };
        let change = rawdoc! { "q": { "_id": "last" }, "u": { "$set": { "status": "paid" } } };
        assert!(self.send(insert).await);
        assert!(
            self.send(rawdoc! { "update": "orders", "updates": [change] })
                .await
        );
    }

    async fn transaction(&mut self) {
        let commands: Vec<_> = (0..self.rng.u8(2..6)).map(|_| self.command()).collect();
        self.session.start_transaction().await.unwrap();
        for command in commands {
            if !self.send(command).await {
                return self.session.abort_transaction().await.unwrap();
            }
        }
        // Like each random write, it may be refused.
        let _ = self.session.commit_transaction().await;
    }

    async fn write(&mut self) -> bool {
        let command = self.command();
        self.send(command).await
    }

    /// Returns whether MongoDB has accepted it.
    async fn send(&mut self, command: RawDocumentBuf) -> bool {
        let reply = self
            .shop
            .run_raw_command(command)
            .session(&mut self.session)
            .await;
        reply.is_ok_and(|reply| !reply.contains_key("writeErrors"))
    }

    fn command(&mut self) -> RawDocumentBuf {
        if self.known.len() < 3 || one_in(&mut self.rng, 5) {
            let collection = COLLECTIONS[usize::from(one_in(&mut self.rng, 6))];
            let mut documents = RawArrayBuf::new();
            for _ in 0..pick(&mut self.rng, [1, 1, 3]) {
                let id = id(&mut self.rng);
                self.known.push((collection, id.clone()));
                documents.push(self.order(id));
            }
            return rawdoc! { "insert": collection, "documents": documents };
        }
        let index = self.rng.usize(..self.known.len());
        let (collection, id) = self.known[index].clone();
        let filter = document([("_id", Value::of(document([("$eq", id.clone())])))]);
        let change = match self.rng.u8(..12) {
            0 => {
                self.known.swap_remove(index);
                return rawdoc! { "delete": collection, "deletes": [{ "q": filter, "limit": 1 }] };
            }
            1 | 2 => rawdoc! { "q": filter, "u": self.order(id) },
            3 => rawdoc! { "q": filter, "u": { "$unset": { "payload": 1 }, "$push": { "items": 1 } } },
            4 => rawdoc! { "q": filter, "u": [{ "$set": { "items": { "$slice": ["$items", 2] } } }] },
            5 => {
                let field = Value::of(document([("$literal", Value::text(key(&mut self.rng)))]));
                let value = Value::of(document([("$literal", value(&mut self.rng))]));
                let set = document([("field", field), ("input", Value::of("$$ROOT")), ("value", value)]);
                rawdoc! { "q": filter, "u": [{ "$replaceWith": { "$setField": set } }] }
            }
            // The event at the checkpoint then no longer passes a filter on the current document.
            6 => {
                rawdoc! { "q": { "status": "paid" }, "u": { "$set": { "status": "shipped" } }, "multi": true }
            }
            _ => rawdoc! { "q": filter, "u": { "$set": document(self.fields()) } },
        };
        rawdoc! { "update": collection, "updates": [change] }
    }

    fn order(&mut self, id: Value) -> RawDocumentBuf {
        let items = ("items", Value::of(rawbson!([1, 2, 3, 4, 5, 6, 7, 8])));
        document([("_id", id), items].into_iter().chain(self.fields()))
    }

    fn fields(&mut self) -> [(&'static str, Value); 3] {
        let rng = &mut self.rng;
        let total = match rng.u8(..30) {
            0 => Value::of(0),
            1 => Value::text(pick(rng, [b"12", b"menu\xe9"])),
            _ => Value::of(rng.i32(1..100)),
        };
        let payload = if self.huge_values_left > 0 && one_in(rng, 8) {
            self.huge_values_left -= 1;
            huge(rng)
        } else {
            value(rng)
        };
        let status = Value::of(pick(rng, ["paid", "paid", "shipped"]));
        [("status", status), ("total", total), ("payload", payload)]
    }
}
