//! The demo of regions: what a home saves, and what the loss of that region costs.

use std::time::{Duration, Instant};

use bson::{doc, rawdoc};

use super::cluster::Cluster;
use super::{chaos, placement};
use crate::bench::latency;
use crate::collection::Collection;
use crate::connection::connect;
use crate::failure::Failure;
use crate::output;

/// The application is in the first one.
pub(super) const REGIONS: [&str; 3] = ["eu", "us", "ap"];
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(70);
const DATABASE: &str = "demo";
const COLLECTION: &str = "orders";
const SHARDS: i32 = 6;
/// The number of writes and of reads that are measured.
const SAMPLES: i32 = 24;

pub(super) async fn run(cluster: &mut Cluster, loses_region: bool) -> Result<(), Failure> {
    let (home, client) = (REGIONS[0], connect(&cluster.first_uri(DATABASE))?);
    output::say(format!(
        "\nThe regions are {} ms apart, by a simulated round trip. The application is in {home}.",
        ROUND_TRIP.as_millis()
    ))?;
    let orders = Collection::new(&client, DATABASE, COLLECTION);
    placement::ask(&client, Some(DATABASE), &doc! { "reset": true }, false).await?;
    orders.drop().await?;
    let shard = doc! { "shardCollection": format!("{DATABASE}.{COLLECTION}"), "key": { "_id": "hashed" }, "numInitialChunks": SHARDS };
    client.run_command("admin", shard).await?;
    let spread = measure(&orders, "in all regions", 0).await?;
    output::say(format!("\n$ psdb placement {DATABASE} --home {home} --survive region"))?;
    let change = doc! { "home": home, "survive": "region" };
    output::say(placement::describe(
        Some(DATABASE),
        &placement::ask(&client, Some(DATABASE), &change, true).await?,
    ))?;
    placement::apply(&client, Some(DATABASE), &change).await?;
    let rows = [spread, measure(&orders, &format!("in {home}"), SAMPLES).await?];
    output::say(format!(
        "\n{}",
        crate::table::rows(&["primaries", "mean read", "mean write"], &rows, output::table_width())
    ))?;
    if loses_region {
        output::say(format!("\nNow the region {home} fails, with all primaries."))?;
        chaos::run(cluster).await?;
        output::say(format!("\nThe primaries return to {home} by themselves"))?;
        placement::apply(&connect(&cluster.uri(DATABASE))?, Some(DATABASE), &doc! {}).await?;
    }
    Ok(())
}

/// A row of the table. The ids of its documents begin at `first`.
async fn measure(orders: &Collection, primaries: &str, first: i32) -> Result<Vec<String>, Failure> {
    let (mut reads, mut writes) = (Duration::ZERO, Duration::ZERO);
    for id in first..first + SAMPLES {
        let began = Instant::now();
        orders.insert(&[rawdoc! { "_id": id }], true).await?;
        let written = Instant::now();
        if !orders.has(rawdoc! { "_id": id }).await? {
            return Err(Failure::refused("an acknowledged write was not found"));
        }
        (reads, writes) = (reads + written.elapsed(), writes + (written - began));
    }
    let mean = |total: Duration| {
        latency(u64::try_from((total / SAMPLES.unsigned_abs()).as_micros()).unwrap_or(u64::MAX))
    };
    Ok(vec![primaries.to_owned(), mean(reads), mean(writes)])
}
