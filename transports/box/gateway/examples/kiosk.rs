//! A kiosk that shows a product's price and stock, and shares its site's uplink:
//! `kiosk HOST:PORT CREDENTIALS LAN_ADDRESS`.

use std::error::Error;
use std::time::Duration;

use serde::Deserialize;
use twin_gateway::{Credentials, Gateway, Lan, Options, TwinId, Value};

/// The reply of the shelf's behaviour.
#[derive(Deserialize)]
struct Stock {
    count: u32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [nodes, credentials, lan_address] = args.as_slice() else {
        return Err("usage: kiosk HOST:PORT CREDENTIALS LAN_ADDRESS".into());
    };
    let credentials = Credentials::load(credentials)?;
    let state_dir = format!("state/{}", credentials.name);

    // In a site with `--uplink one`, the gateways that have a LAN address elect one of themselves as the proxy.
    let mut options = Options::new(nodes, credentials, state_dir);
    options.lan = Some(Lan::new(lan_address));
    let gateway = Gateway::open(options)?;

    let mut refresh = tokio::time::interval(Duration::from_secs(1));
    loop {
        refresh.tick().await;
        let status = gateway.status();
        let route = status.through.as_ref().map_or("directly".to_owned(), |proxy| format!("through {proxy}"));

        // Unlike reports, reads and calls are not queued: they fail while the gateway is offline.
        match offer(&gateway).await {
            Ok(offer) => println!("{offer}, connected {route}"),
            Err(error) => eprintln!("{}", status.why_waiting().unwrap_or(error.to_string())),
        }
    }
}

/// Reads the price that the label shows, and calls the shelf's behaviour for the stock.
async fn offer(gateway: &Gateway) -> Result<String, Box<dyn Error>> {
    let label = gateway.get(&TwinId::new("label-1")?).await?.reported()?;
    let price = label.get("price").and_then(Value::as_f64).ok_or("the label shows no price")?;

    let stock: Stock = gateway.call(&TwinId::new("shelf-1")?, "stock", &()).await?.decode()?;
    Ok(format!("{} in stock at {price:.2}", stock.count))
}
