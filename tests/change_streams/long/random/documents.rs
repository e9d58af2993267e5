//! Random BSON. It is written byte by byte, because the driver's types refuse some of what MongoDB stores.

use fastrand::Rng;
use mongodb::bson::{RawBson, RawDocumentBuf, rawdoc};

/// Where a sharded collection is split.
pub(super) const MIDDLE: i32 = 100;

/// The number of a BSON type, and the bytes of a value.
#[derive(Clone)]
pub(super) struct Value(u8, Vec<u8>);

impl Value {
    pub(super) fn of(value: impl Into<RawBson>) -> Self {
        let bytes = rawdoc! { "": value.into() }.into_bytes();
        Self(bytes[4], bytes[6..bytes.len() - 1].to_vec())
    }

    pub(super) fn text(text: &[u8]) -> Self {
        Self(0x02, string(text))
    }
}

pub(super) fn pick<T, const N: usize>(rng: &mut Rng, values: [T; N]) -> T {
    rng.choice(values).unwrap()
}

pub(super) fn one_in(rng: &mut Rng, cases: u32) -> bool {
    rng.u32(..cases) == 0
}

pub(super) fn document<K: AsRef<[u8]>>(fields: impl IntoIterator<Item = (K, Value)>) -> RawDocumentBuf {
    let mut body = Vec::new();
    for (key, Value(kind, bytes)) in fields {
        body.extend_from_slice(&[&[kind], key.as_ref(), &[0], &bytes].concat());
    }
    RawDocumentBuf::from_bytes([&length(body.len() + 5)[..], &body, &[0]].concat()).unwrap()
}

fn length(bytes: usize) -> [u8; 4] {
    i32::try_from(bytes).unwrap().to_le_bytes()
}

fn string(text: &[u8]) -> Vec<u8> {
    [&length(text.len() + 1)[..], text, &[0]].concat()
}

fn bytes(rng: &mut Rng, count: usize) -> Vec<u8> {
    (0..count).map(|_| rng.u8(..)).collect()
}

fn array(values: impl IntoIterator<Item = Value>) -> Value {
    let fields = (0..).map(|index: u32| index.to_string()).zip(values);
    Value(0x04, document(fields).into_bytes())
}

/// Text without a zero byte. It is seldom invalid, because one such text makes a whole event undecodable.
fn text(rng: &mut Rng) -> &'static [u8] {
    if one_in(rng, 25) {
        return pick(
            rng,
            [b"\xff", b"menu\xe9", b"\xed\xa0\x80", b"\xc0\x80", b"\xf0\x9f"],
        );
    }
    let valid = [
        "",
        "a",
        "12",
        "2024-01-01T00:00:00Z",
        "0123456789abcdef01234567",
        "$a",
        "é🦀\n\"",
    ];
    pick(rng, valid).as_bytes()
}

/// Keys that mean something in Extended JSON, to the driver's serde code, or in an event.
pub(super) fn key(rng: &mut Rng) -> &'static [u8] {
    const KEYS: &str = "$date $oid $numberLong $numberInt $numberDouble $numberDecimal $numberDecimalBytes $binary $uuid $symbol \
        $regularExpression $regex $timestamp $code $scope $dbPointer $minKey $maxKey $undefined $ref $id $ $__private__bson_RawDocument \
        $__private__bson_RawArray a.b . 0 _data splitEvent fullDocument";
    match rng.u8(..4) {
        0 => text(rng),
        _ => rng
            .choice(KEYS.split(' ').collect::<Vec<_>>())
            .unwrap()
            .as_bytes(),
    }
}

fn integer(rng: &mut Rng) -> i64 {
    // As a date, the last but one is in the year 10000.
    let any = rng.i64(..);
    pick(
        rng,
        [0, -1, 1 << 53, i64::MIN, i64::MAX, 253_402_300_800_000, any],
    )
}

/// A value of any type but document and array.
fn scalar(rng: &mut Rng) -> Value {
    let kind = pick(
        rng,
        [
            1, 2, 2, 2, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 0x7f, 0xff,
        ],
    );
    let value = match kind {
        1 => {
            let unusual_nan = f64::from_bits(0xfff8_0000_0000_0001);
            let doubles = [f64::NAN, unusual_nan, f64::INFINITY, -0.0, 1.0, 5e-324];
            pick(rng, doubles).to_le_bytes().to_vec()
        }
        // String, code and symbol.
        2 | 13 | 14 => string(&[text(rng), pick(rng, [b"", b"", b"\0"])].concat()),
        5 => {
            let (subtype, count) = (
                pick(rng, [0, 1, 2, 3, 4, 5, 8, 9, 0x50, 0x80]),
                pick(rng, [0, 3, 16]),
            );
            let mut data = bytes(rng, count);
            if subtype == 2 {
                data.splice(..0, length(count));
            }
            [&length(data.len())[..], &[subtype], &data].concat()
        }
        7 => bytes(rng, 12),
        8 => vec![rng.u8(..2)],
        // Date, timestamp and long.
        9 | 17 | 18 => integer(rng).to_le_bytes().to_vec(),
        // A regular expression.
        11 => [text(rng), b"\0", pick(rng, [b"", b"i", b"imsx"]), b"\0"].concat(),
        // A pointer to a document.
        12 => [string(text(rng)), bytes(rng, 12)].concat(),
        // Code with a scope.
        15 => {
            let parts = [string(text(rng)), object(rng, 0).into_bytes()].concat();
            [&length(parts.len() + 4)[..], &parts].concat()
        }
        16 => pick(rng, [0, 1, i32::MIN, i32::MAX]).to_le_bytes().to_vec(),
        19 => bytes(rng, 16),
        // Undefined, null, and the highest and lowest key.
        _ => Vec::new(),
    };
    Value(kind, value)
}

/// No key comes twice, which MongoDB does not support.
fn object(rng: &mut Rng, depth: u8) -> RawDocumentBuf {
    let mut fields: Vec<(&[u8], Value)> = Vec::new();
    for _ in 0..pick(rng, [0, 1, 1, 1, 2, 4]) {
        let key = key(rng);
        if fields.iter().all(|(other, _)| *other != key) {
            fields.push((key, nested(rng, depth)));
        }
    }
    document(fields)
}

fn nested(rng: &mut Rng, depth: u8) -> Value {
    match rng.u8(..5) {
        0 | 1 if depth > 0 => Value::of(object(rng, depth - 1)),
        2 if depth > 0 => array((0..rng.u8(..4)).map(|_| nested(rng, depth - 1))),
        _ => scalar(rng),
    }
}

/// MongoDB documents 100 levels, and stores 180.
fn deep(rng: &mut Rng) -> Value {
    (0..pick(rng, [98, 176, 178])).fold(scalar(rng), |inner, _| match rng.bool() {
        true => array([inner]),
        false => Value::of(document([("a", inner)])),
    })
}

pub(super) fn value(rng: &mut Rng) -> Value {
    match rng.u8(..40) {
        0 => deep(rng),
        1 => array((0..2000).map(Value::of)),
        _ => nested(rng, 3),
    }
}

/// One that fills more than half of an event, or nearly all of a document.
pub(super) fn huge(rng: &mut Rng) -> Value {
    let size = pick(rng, [9_000_000, 9_000_000, (16 << 20) - 300]);
    Value::text(&vec![rng.u8(b'a'..=b'z'); size])
}

/// An `_id`. It becomes a part of the position.
pub(super) fn id(rng: &mut Rng) -> Value {
    match rng.u8(..16) {
        0..=2 => scalar(rng),
        3 | 4 => Value::of(document([("of", nested(rng, 2))])),
        5 => Value::of("long".repeat(pick(rng, [250, 4000, 25_000]))),
        6 if one_in(rng, 3) => Value::of(document([("of", deep(rng))])),
        6..=12 => Value::of(rng.i32(..MIDDLE)),
        _ => Value::of(rng.i32(MIDDLE..)),
    }
}
