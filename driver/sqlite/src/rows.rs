//! Maps a row to a struct or a tuple. serde's own deserializers for maps and sequences do that, given one for a column.

use rusqlite::Row;
use rusqlite::types::ValueRef;
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};

/// Maps a row to a struct by the names of its columns in any case, through serde. Pass this function wherever a closure reads a row.
///
/// ```
/// use quorate_sqlite::{Error, Read, from_row};
///
/// #[derive(serde::Deserialize)]
/// struct User {
///     id: u64,
///     mail: Option<String>,
///     is_admin: bool,
/// }
///
/// fn users(tx: &Read<'_>) -> Result<Vec<User>, Error> {
///     tx.query_rows("SELECT * FROM users ORDER BY id", [], from_row)
/// }
/// ```
///
/// `NULL` is `None`, an integer can be a `bool`, a text can be a variant without fields, and a blob can be a `Vec<u8>`.
/// Columns without a field are left out, and the attributes of serde apply. A tuple gets the columns in their order.
///
/// # Errors
///
/// A field has no column, or a value does not fit its field. The error names that column.
pub fn from_row<T: DeserializeOwned>(row: &Row<'_>) -> rusqlite::Result<T> {
    T::deserialize(Columns(row)).map_err(|error| rusqlite::Error::UserFunctionError(error.into()))
}

struct Columns<'a, 's>(&'a Row<'s>);

impl<'a> Columns<'a, '_> {
    fn all(self) -> impl Iterator<Item = Column<'a>> {
        let column = |at| {
            Some(Column { name: self.0.as_ref().column_name(at).ok()?, value: self.0.get_ref(at).ok()? })
        };
        (0..).map_while(column)
    }
}

impl<'de> Deserializer<'de> for Columns<'_, '_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        MapDeserializer::new(self.all().map(|it| (it.name, it))).deserialize_any(visitor)
    }

    /// The names of SQL have no case.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let field = |name| {
            let mut all = fields.iter().copied();
            all.clone()
                .find(|it| *it == name)
                .or_else(|| all.find(|it| it.eq_ignore_ascii_case(name)))
                .unwrap_or(name)
        };
        MapDeserializer::new(self.all().map(|it| (field(it.name), it))).deserialize_any(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        SeqDeserializer::new(self.all()).deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple_struct map enum identifier ignored_any
    }
}

#[derive(Clone, Copy)]
struct Column<'a> {
    name: &'a str,
    value: ValueRef<'a>,
}

impl Column<'_> {
    fn blame<T>(self, result: Result<T, Error>) -> Result<T, Error> {
        result.map_err(|error| de::Error::custom(format_args!("the column {}: {error}", self.name)))
    }
}

impl IntoDeserializer<'_> for Column<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Column<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.blame(match self.value {
            ValueRef::Null => visitor.visit_none(),
            ValueRef::Integer(number) => visitor.visit_i64(number),
            ValueRef::Real(number) => visitor.visit_f64(number),
            ValueRef::Text(bytes) => match str::from_utf8(bytes) {
                Ok(text) => visitor.visit_str(text),
                Err(_) => visitor.visit_bytes(bytes),
            },
            ValueRef::Blob(bytes) => visitor.visit_bytes(bytes),
        })
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            ValueRef::Integer(number) => visitor.visit_bool(number != 0),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value == ValueRef::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            ValueRef::Blob(bytes) => {
                self.blame(SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor))
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        match self.value.as_str() {
            Ok(text) => self.blame(visitor.visit_enum(text.into_deserializer())),
            Err(_) => self.deserialize_any(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct tuple_struct map
        struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Role {
        Admin,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Id(u64);

    #[derive(Debug, PartialEq, Deserialize)]
    struct User {
        id: Id,
        mail: Option<String>,
        is_active: bool,
        role: Role,
        key: Vec<u8>,
        #[serde(default)]
        score: f64,
    }

    fn select<T: DeserializeOwned>(columns: &str) -> Result<T, String> {
        let db = rusqlite::Connection::open_in_memory().unwrap();
        db.query_row(&format!("SELECT {columns}"), [], from_row).map_err(|it| it.to_string())
    }

    #[test]
    fn columns_reach_their_fields_by_name_and_a_tuple_by_position() {
        let user =
            User { id: Id(7), mail: None, is_active: true, role: Role::Admin, key: vec![1, 2], score: 0.0 };
        assert_eq!(select("x'0102' key, 'admin' role, 1 is_active, NULL mail, 7 ID, 'x' other"), Ok(user));
        assert_eq!(select("3, 'a', x'05'"), Ok((3.0, Some("a".to_owned()), [5_u8])));
    }

    #[test]
    fn error_names_the_column() {
        for (columns, text) in [
            ("-1 id", "the column id: "),
            ("'root' role", "the column role: "),
            ("1 id", "missing field `is_active`"),
        ] {
            let error = select::<User>(columns).unwrap_err();
            assert!(error.starts_with(text), "{error}");
        }
    }
}
