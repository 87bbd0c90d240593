//! The types of chrono, jiff, time and uuid as parameters and columns.

use std::fmt::Debug;

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use jiff::{Timestamp, civil};
use rusqlite::types::{FromSql, ToSql};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use slimcluster_sqlite::{Param, Rows, SqlError, Value};
use time::macros::{date, datetime, time};
use time::{OffsetDateTime, PrimitiveDateTime};
use uuid::Uuid;

use super::{builder, cluster_of};

const ID: Uuid = Uuid::from_u128(0x67e5_5044_10b1_426f_9247_bb68_0e5f_e0c8);

/// The columns are called `a`, `b` and so on.
fn row<T: DeserializeOwned>(values: &[&dyn Param]) -> Result<T, SqlError> {
    let mut rows = Rows::default();
    rows.columns = ('a'..).take(values.len()).map(String::from).collect();
    rows.rows = vec![values.iter().map(|value| value.to_value().unwrap()).collect()];
    rows.one()
}

/// The value fits in each place of a row, and stays as it is for a column of another type.
#[track_caller]
fn assert_reads<T: DeserializeOwned + Copy + Debug + PartialEq>(value: &dyn Param, wanted: T) {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Named<T> {
        a: T,
        b: Option<T>,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Wrapped<T>(T);

    let stored = value.to_value().unwrap();
    assert_eq!(row(&[value]), Ok(wanted), "{stored:?}");
    assert_eq!(row(&[value]), Ok((wanted,)));
    assert_eq!(row(&[value]), Ok(Some(wanted)));
    assert_eq!(row(&[value]), Ok(Wrapped(wanted)));
    assert_eq!(row(&[value, value]), Ok(Named { a: wanted, b: Some(wanted) }));
    assert_eq!(row(&[value, &Value::Null, value]), Ok((wanted, None::<T>, stored.clone())));
    if let Value::Text(text) = stored {
        assert_eq!(row(&[value, value]), Ok((text, wanted)));
    }
}

#[test]
fn instants_are_read_in_all_spellings() {
    let spellings: [(&dyn Param, OffsetDateTime); _] = [
        (&"2024-02-29 13:04:05", datetime!(2024-02-29 13:04:05 UTC)),
        (&"2024-02-29 13:04:05.0", datetime!(2024-02-29 13:04:05 UTC)),
        (&"2024-02-29 13:04:05 UTC", datetime!(2024-02-29 13:04:05 UTC)),
        (&"2024-02-29 13:04:05.123456789+00:00", datetime!(2024-02-29 13:04:05.123456789 UTC)),
        (&"2024-02-29T13:04:05.120Z", datetime!(2024-02-29 13:04:05.12 UTC)),
        (&"2024-02-29T23:04:05-03:30", datetime!(2024-02-29 23:04:05 -3:30)),
        (&"2024-02-29 13:04:05:120 +02:00", datetime!(2024-02-29 13:04:05.12 +2)),
        (&"2024-02-29 13:04:05.0 -00:30:00", datetime!(2024-02-29 13:04:05 -0:30)),
        (&"2024-02-29 13:04+02:00", datetime!(2024-02-29 13:04 +2)),
        (&"2024-02-29T13:04", datetime!(2024-02-29 13:04 UTC)),
        (&"2024-02-29", datetime!(2024-02-29 0:00 UTC)),
        (&1_709_211_845, datetime!(2024-02-29 13:04:05 UTC)),
        (&1_709_211_845.12, datetime!(2024-02-29 13:04:05.12 UTC)),
        (&-1, datetime!(1969-12-31 23:59:59 UTC)),
        (&2_460_370.044_502_315, datetime!(2024-02-29 13:04:05 UTC)),
        (&"2460369.5", datetime!(2024-02-29 0:00 UTC)),
    ];
    for (value, wanted) in spellings {
        let text = wanted.format(&time::format_description::well_known::Rfc3339).unwrap();
        let with_offset: DateTime<FixedOffset> = text.parse().unwrap();
        assert_reads(value, wanted);
        assert_reads(value, wanted.to_utc());
        assert_reads(value, PrimitiveDateTime::new(wanted.date(), wanted.time()));
        assert_reads(value, with_offset);
        assert_reads(value, with_offset.to_utc());
        assert_reads(value, with_offset.naive_local());
        assert_reads(value, text.parse::<Timestamp>().unwrap());
        assert_reads(value, text.trim_end_matches('Z').parse::<civil::DateTime>().unwrap());
        let (a, b): (OffsetDateTime, DateTime<FixedOffset>) = row(&[value, value]).unwrap();
        assert_eq!((a.offset(), b.offset()), (wanted.offset(), with_offset.offset()));
    }
}

#[test]
fn dates_times_and_ids_are_read_in_all_spellings() {
    for text in ["2024-02-29", "2024-02-29 13:04:00"] {
        assert_reads(&text, date!(2024 - 02 - 29));
        assert_reads(&text, civil::date(2024, 2, 29));
        assert_reads(&text, NaiveDate::from_ymd_opt(2024, 2, 29).unwrap());
    }
    for text in ["13:04", "13:04:00", "13:04:00.0", "13:04Z", "13:04:00+02:00", "2024-02-29 13:04:00"] {
        assert_reads(&text, time!(13:04));
        assert_reads(&text, civil::time(13, 4, 0, 0));
        assert_reads(&text, NaiveTime::from_hms_opt(13, 4, 0).unwrap());
    }
    for value in [&ID as &dyn Param, &ID.hyphenated(), &ID.simple(), &ID.to_string().to_uppercase()] {
        assert_reads(value, ID);
    }
}

#[test]
fn a_type_keeps_the_spellings_of_its_own() {
    #[derive(Deserialize)]
    struct Attributes {
        #[serde(with = "time::serde::rfc3339")]
        a: OffsetDateTime,
        #[serde(with = "time::serde::iso8601::option")]
        b: Option<OffsetDateTime>,
        #[serde(with = "chrono::naive::serde::ts_milliseconds")]
        c: NaiveDateTime,
        d: time::Date,
    }
    let Attributes { a, b, c, d } = row(&[&"2024-02-29 13:04:05", &"2024-02-29 13:04:05", &7, &"[2024,60]"]).unwrap();
    assert_eq!((a, b, c.and_utc().timestamp_millis(), d), (datetime!(2024-02-29 13:04:05 UTC), Some(a), 7, a.date()));
    assert_eq!(row(&[&2024, &60]), Ok(d));
}

#[test]
fn a_row_that_fits_without_the_features_keeps_its_value() {
    fn or_none<'de, D: Deserializer<'de>>(column: D) -> Result<Option<Timestamp>, D::Error> {
        Ok(Timestamp::deserialize(column).ok())
    }
    #[derive(Deserialize)]
    struct Forgiving(#[serde(deserialize_with = "or_none")] Option<Timestamp>);

    assert_eq!(row::<Forgiving>(&[&"2024-02-29 13:04:05"]).unwrap().0, None);
    let leap = "2016-12-31T23:59:60Z";
    assert_reads(&leap, leap.parse::<DateTime<Utc>>().unwrap());
}

#[test]
fn a_wrong_value_is_named_with_the_remedy() {
    fn error<T: DeserializeOwned + Debug>(value: impl Param) -> SqlError {
        row::<T>(&[&value]).unwrap_err()
    }
    for (error, value, remedy) in [
        (error::<NaiveDate>("01/02/2024"), "column \"a\": \"01/02/2024\"", "like 2024-12-31"),
        (error::<OffsetDateTime>("2023-02-29 10:00:00"), "2023-02-29", "like 2024-12-31 23:59:00"),
        (error::<Timestamp>("2024-02-29 10:00[Asia/Tokyo]"), "Tokyo", "like"),
        (error::<Timestamp>("2024-02-29 10:00:0éé"), "éé", "like"),
        (error::<NaiveTime>("2024-02-29"), "2024-02-29", "like 23:59:00"),
        (error::<time::Date>(20_240_229), "20240229", "convert it"),
        (error::<Timestamp>(1_709_211_845_000_i64), "1709211845000", "convert it"),
        (error::<Timestamp>(2_460_370), "2460370", "convert it"),
        (error::<Timestamp>(i64::MIN), "-9223372036854775808", "convert it"),
        (error::<Timestamp>(f64::NEG_INFINITY), "-inf", "convert it"),
        (error::<Timestamp>(f64::NAN), "NaN", "convert it"),
        (error::<time::Time>(Value::Null), "NULL", "Option"),
        (error::<Uuid>("tea"), "tea", "16 bytes"),
        (error::<Uuid>([0_u8; 15]), "15 bytes", "16 bytes"),
        (DateTime::<Utc>::MAX_UTC.to_value().unwrap_err(), "262142", "a nearer date"),
        (Timestamp::MIN.to_value().unwrap_err(), "-9999", "a nearer date"),
        (datetime!(9999-12-31 23:00 -2).to_value().unwrap_err(), "9999-12-31", "a nearer date"),
    ] {
        assert!(error.message.contains(value) && error.message.contains(remedy), "{value}: {error}");
    }
}

#[test]
fn all_crates_write_the_same_text_which_sorts_by_time() {
    let texts =
        ["00", "00.000000001", "00.000010", "00.100", "00.100001", "10"].map(|end| format!("0999-02-03 04:00:{end}"));
    assert!(texts.is_sorted());
    for text in texts {
        fn assert_same<T: DeserializeOwned + Param>(text: &str) {
            assert_eq!(row::<T>(&[&text]).unwrap().to_value(), text.to_value());
        }
        assert_same::<DateTime<Utc>>(&text);
        assert_same::<Timestamp>(&text);
        assert_same::<OffsetDateTime>(&text);
        assert_same::<civil::Date>(&text[..10]);
        assert_same::<civil::Time>(&text[11..]);
    }
    let leap: DateTime<Utc> = "2016-12-31T23:59:60Z".parse().unwrap();
    assert_eq!(leap.to_value(), "2016-12-31 23:59:59.999999999".to_value());
}

#[test]
fn rusqlite_reads_our_values_and_we_read_its_values() {
    fn exchange<T: Param + DeserializeOwned + ToSql + FromSql + Copy + Debug + PartialEq>(value: T) {
        let ours: rusqlite::types::Value = match value.to_value().unwrap() {
            Value::Text(text) => text.into(),
            Value::Blob(bytes) => bytes.into(),
            other => panic!("{other:?}"),
        };
        assert_eq!(T::column_result((&ours).into()).unwrap(), value);
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        let theirs = |row: &rusqlite::Row<'_>| row.get(0).map(Value::Text).or_else(|_| row.get(0).map(Value::Blob));
        assert_reads(&connection.query_row("SELECT ?", [value], theirs).unwrap(), value);
    }
    exchange(ID);
    for at in [datetime!(2024-02-29 13:04:05.12 +2), datetime!(9999-12-31 23:59:59 UTC)] {
        exchange(at);
        exchange(at.date());
        exchange(at.time());
        exchange(at.date().with_time(at.time()));
        let at = DateTime::from_timestamp(at.unix_timestamp(), at.nanosecond()).unwrap();
        exchange(at);
        exchange(at.date_naive());
        exchange(at.time());
        exchange(at.naive_utc());
    }
}

#[tokio::test]
async fn a_parameter_compares_with_current_timestamp() {
    let cluster = cluster_of(1, builder).await;
    let db = &cluster[0];
    db.execute("CREATE TABLE t (id BLOB, at DATETIME DEFAULT CURRENT_TIMESTAMP)", ()).await.unwrap();
    db.execute("INSERT INTO t (id) VALUES (?)", [ID]).await.unwrap();
    let at: DateTime<Utc> = db.query_one("SELECT at FROM t WHERE id = ?", [ID]).await.unwrap();
    let (at, step) = (at.with_timezone(&FixedOffset::east_opt(7_200).unwrap()), chrono::Duration::nanoseconds(1));
    let found = db.query_one::<Uuid>("SELECT id FROM t WHERE at > ? AND at = ? AND at < ?", [at - step, at, at + step]);
    assert_eq!(found.await.unwrap(), ID);
}
