//! `dropDatabase`: drops all collections of a database.

use access::action;
use base::{Code, Error, Result};
use bson::doc;
use document::Value;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::audit;
use crate::request::fields::{Accepts, missing_field, saturating, wrong_type};

const DROP_ARGUMENT_NOT_ONE: Code = Code(5_255_100);

const NAME: &str = "dropDatabase";

pub(crate) const SPEC: Spec = Spec {
    writes: true,
    api_v1: true,
    needs: Needs::Database(action("dropDatabase")),
    audit: Audit::Always,
    ..Spec::asynchronous(NAME, "Drops all collections of a database.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    match call.target.decode() {
        None | Some(Value::Null | Value::Undefined) => return Err(missing_field(NAME, NAME)),
        Some(value) if !value.is_number() => {
            return Err(wrong_type(NAME, NAME, value.kind(), Accepts::Integer));
        }
        Some(value) if saturating(&value) != 1 => {
            return Err(Error::new(DROP_ARGUMENT_NOT_ONE, "Have to pass 1 as 'drop' parameter"));
        }
        Some(_) => {}
    }
    if call.database == "admin" {
        let message = "Dropping the 'admin' database is prohibited.";
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    call.state.backend.drop_database(&call.context, call.database).await?;
    audit::describe(call, "dropDatabase", doc! { "ns": call.database });
    audit::log_drop(call.client, &format!("database {}", call.database));
    Ok(Reply::new().ok())
}
