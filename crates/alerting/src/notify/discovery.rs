//! DNS-based discovery of Alertmanagers.

use std::collections::BTreeMap;

use hickory_resolver::TokioResolver;
use hickory_resolver::net::NetError;
use hickory_resolver::proto::rr::{RData, RecordType};

use crate::config::DnsConfig;

/// A `host:port` address, with the meta labels that Prometheus' DNS discovery attaches to it.
pub(super) type Target = (String, BTreeMap<String, String>);

/// Resolves `name` to its current targets.
pub(super) async fn look_up(dns: &DnsConfig, name: &str) -> Result<Vec<Target>, String> {
    let mut targets = if dns.kind == "SRV" {
        let resolver = TokioResolver::builder_tokio().and_then(|builder| builder.build());
        look_up_srv(&resolver.map_err(|e| e.to_string())?, name).await.map_err(|e| e.to_string())?
    } else {
        let addresses = tokio::net::lookup_host((name, dns.port)).await;
        let addresses = addresses.map_err(|e| e.to_string())?;
        let addresses = addresses.filter(|address| address.is_ipv6() == (dns.kind == "AAAA"));
        addresses.map(|address| (address.to_string(), BTreeMap::new())).collect()
    };
    for (_, labels) in &mut targets {
        labels.insert("__meta_dns_name".to_owned(), name.to_owned());
    }
    Ok(targets)
}

/// Resolves the SRV records of a name such as `_web._tcp.alertmanager-operated.monitoring.svc`.
async fn look_up_srv(resolver: &TokioResolver, name: &str) -> Result<Vec<Target>, NetError> {
    let response = resolver.lookup(name, RecordType::SRV).await?;
    let target = |data: &RData| {
        let RData::SRV(service) = data else { return None };
        let (host, port) = (service.target.to_string(), service.port.to_string());
        let labels = BTreeMap::from([
            ("__meta_dns_srv_record_target".to_owned(), host.clone()),
            ("__meta_dns_srv_record_port".to_owned(), port.clone()),
        ]);
        Some((format!("{}:{port}", host.trim_end_matches('.')), labels))
    };
    Ok(response.answers().iter().filter_map(|record| target(&record.data)).collect())
}

#[cfg(test)]
mod tests {
    use hickory_resolver::config::{NameServerConfig, ResolverConfig};
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::op::{Message, MessageType};
    use hickory_resolver::proto::rr::rdata::SRV;
    use hickory_resolver::proto::rr::{Name, Record};
    use tokio::net::UdpSocket;

    use super::*;

    #[tokio::test]
    async fn srv_lookup_returns_hosts_and_ports() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut server = NameServerConfig::udp([127, 0, 0, 1].into());
        server.connections[0].port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut bytes = [0; 1500];
            while let Ok((length, from)) = socket.recv_from(&mut bytes).await {
                let mut message = Message::from_vec(&bytes[..length]).unwrap();
                message.metadata.message_type = MessageType::Response;
                let name = message.queries[0].name().clone();
                for host in ["am-0.am.svc.", "am-1.am.svc."] {
                    let service = SRV::new(0, 0, 9093, Name::from_ascii(host).unwrap());
                    message.add_answer(Record::from_rdata(name.clone(), 30, RData::SRV(service)));
                }
                socket.send_to(&message.to_vec().unwrap(), from).await.unwrap();
            }
        });
        let config = ResolverConfig::from_parts(None, vec![], vec![server]);
        let provider = TokioRuntimeProvider::default();
        let resolver = TokioResolver::builder_with_config(config, provider).build().unwrap();
        let mut targets = look_up_srv(&resolver, "_web._tcp.am.svc.").await.unwrap();
        targets.sort();
        let addresses: Vec<&str> = targets.iter().map(|(address, _)| &**address).collect();
        assert_eq!(addresses, ["am-0.am.svc:9093", "am-1.am.svc:9093"]);
        assert_eq!(targets[0].1["__meta_dns_srv_record_target"], "am-0.am.svc.");
    }
}
