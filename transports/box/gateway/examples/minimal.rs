//! A gateway for one shelf label, which shows each desired price and reports it: `minimal HOST:PORT`.

use serde::{Deserialize, Serialize};
use serde_json::json;
use twin_gateway::{Credentials, Gateway, Options, TwinId};

#[derive(Deserialize, Serialize)]
struct Label {
    price: f64,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let nodes = std::env::args().nth(1).ok_or("usage: minimal HOST:PORT")?;
    let gateway = Gateway::open(Options::new(nodes, Credentials::load("gateway.json")?, "state"))?;

    gateway.attach(&TwinId::new("label-1")?)?;
    while let Some(change) = gateway.desired().recv().await {
        let receipt = match change.desired.decode::<Label>() {
            Ok(label) => {
                println!("{} shows {:.2}", change.twin, label.price);
                gateway.report(&change.twin, &json!(label)).await?
            }
            Err(error) => gateway.reject_desired(&change.twin, &error.path, change.version, &error.message).await?,
        };
        receipt.acked().await?;
    }
    Ok(())
}
