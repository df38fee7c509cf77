//! Metric name translations recorded from Prometheus 3.16.0.
//!
//! Each case lists the type, name and unit, followed by the translated name for each [`Strategy`].
//! `-` means that the name is rejected.

use crate::Strategy;
use crate::names::{Suffix, metric_name};

const STRATEGIES: [Strategy; 4] = [
    Strategy::UnderscoreEscapingWithSuffixes,
    Strategy::NoUTF8EscapingWithSuffixes,
    Strategy::UnderscoreEscapingWithoutSuffixes,
    Strategy::NoTranslation,
];

const CASES: &str = r#"
gauge | system.memory.utilization | 1 | system_memory_utilization_ratio | system.memory.utilization_ratio | system_memory_utilization | system.memory.utilization
counter | http.server.requests | {request} | http_server_requests_total | http.server.requests_total | http_server_requests | http.server.requests
counter | requests_total | 1 | requests_total | requests_total | requests_total | requests_total
counter | process.cpu.time | s | process_cpu_time_seconds_total | process.cpu.time_seconds_total | process_cpu_time | process.cpu.time
gauge | network.io.rate | By/s | network_io_rate_bytes_per_second | network.io.rate_bytes_per_second | network_io_rate | network.io.rate
gauge | cpu.load | % | cpu_load_percent | cpu.load_percent | cpu_load | cpu.load
counter | disk.ops | {operation}/s | disk_ops_per_second_total | disk.ops_per_second_total | disk_ops | disk.ops
gauge | queue.length |  | queue_length | queue.length | queue_length | queue.length
gauge | queue.length | {item} | queue_length | queue.length | queue_length | queue.length
sum | active.conns | 1 | active_conns | active.conns | active_conns | active.conns
sum | active.conns | {conn} | active_conns | active.conns | active_conns | active.conns
gauge | load.ratio | 1 | load_ratio | load_ratio | load_ratio | load.ratio
gauge | memory.bytes | By | memory_bytes | memory.bytes | memory_bytes | memory.bytes
gauge | memory_bytes_used | By | memory_bytes_used | memory_bytes_used_bytes | memory_bytes_used | memory_bytes_used
counter | io.bytes | By | io_bytes_total | io.bytes_total | io_bytes | io.bytes
counter | io.total.bytes | By | io_bytes_total | io.total.bytes_total | io_total_bytes | io.total.bytes
gauge | temp | Cel | temp_celsius | temp_celsius | temp | temp
gauge | speed | m/s | speed_meters_per_second | speed_meters_per_second | speed | speed
gauge | speed | km/h | speed_km_per_hour | speed_km_per_hour | speed | speed
gauge | rate | 1/s | rate_per_second | rate_per_second | rate | rate
gauge | rate | /s | rate_per_second | rate_per_second | rate | rate
counter | errors | 1/min | errors_per_min_total | errors_per_min_total | errors | errors
gauge | mem | MiBy | mem_mebibytes | mem_mebibytes | mem | mem
gauge | mem | GBy | mem_gigabytes | mem_gigabytes | mem | mem
gauge | lat | ms | lat_milliseconds | lat_milliseconds | lat | lat
gauge | lat | us | lat_microseconds | lat_microseconds | lat | lat
gauge | lat | ns | lat_nanoseconds | lat_nanoseconds | lat | lat
gauge | bits | bit/s | bits_bit_per_second | bits_bit_per_second | bits | bits
gauge | energy | J | energy_joules | energy_joules | energy | energy
gauge | power | W | power_watts | power_watts | power | power
gauge | volt | V | volt_volts | volt_volts | volt | volt
gauge | weird | foo bar | weird_foo_bar | weird_foo bar | weird | weird
gauge | weird | By{used} | weird | weird | weird | weird
gauge | weird | {x}By | weird | weird | weird | weird
gauge | 7days.avg | 1 | _7days_avg_ratio | 7days.avg_ratio | _7days_avg | 7days.avg
gauge | a..b__c |  | a_b_c | a..b__c | a_b__c | a..b__c
gauge | _leading |  | leading | _leading | _leading | _leading
gauge | trailing_ |  | trailing | trailing_ | trailing_ | trailing_
gauge | trailing. | s | trailing_seconds | trailing._seconds | trailing | trailing.
gauge | naïve.größe | By | na_ve_gr_e_bytes | naïve.größe_bytes | na_ve_gr_e | naïve.größe
gauge | 温度 | Cel | celsius | 温度_celsius | - | 温度
gauge | a:b.c |  | a:b_c | a:b.c | a:b_c | a:b.c
gauge | a-b/c d |  | a_b_c_d | a-b/c d | a_b_c_d | a-b/c d
counter | total |  | total | total_total | total | total
counter | total.requests | 1 | requests_total | total.requests_total | total_requests | total.requests
counter | foo_total_total |  | foo_total | foo_total_total | foo_total_total | foo_total_total
gauge | foo_total | 1 | foo_total_ratio | foo_total_ratio | foo_total | foo_total
gauge | foo.total |  | foo_total | foo.total | foo_total | foo.total
counter | jobs_total_seconds | s | jobs_seconds_total | jobs_total_seconds_total | jobs_total_seconds | jobs_total_seconds
gauge | days | d | days | days | days | days
gauge | x | By/{req} | x_bytes | x_bytes | x | x
gauge | x | s/By | x_seconds_per_By | x_seconds_per_By | x | x
gauge | x | By/s/s | x_bytes_per_s_s | x_bytes_per_s/s | x | x
gauge | Foo.Seconds | s | Foo_Seconds_seconds | Foo.Seconds_seconds | Foo_Seconds | Foo.Seconds
gauge | price | $ | price | price_$ | price | price
gauge | dist | m | dist_meters | dist_meters | dist | dist
counter | ratio.thing | 1 | ratio_thing_total | ratio.thing_total | ratio_thing | ratio.thing
counter | requests_count |  | requests_count_total | requests_count_total | requests_count | requests_count
gauge | foo_bucket |  | foo_bucket | foo_bucket | foo_bucket | foo_bucket
"#;

#[test]
fn metric_names_match_prometheus() {
    let mut seen = 0;
    for line in CASES.lines().filter(|line| !line.is_empty()) {
        let columns: Vec<&str> = line.split('|').map(str::trim).collect();
        let [kind, name, unit, expected @ ..] = &columns[..] else { panic!("{line}") };
        let suffix = match *kind {
            "gauge" => Suffix::Gauge,
            "counter" => Suffix::Counter,
            _ => Suffix::Other,
        };
        for (strategy, expected) in STRATEGIES.iter().zip(expected) {
            let translated = metric_name(name, unit, suffix, *strategy);
            assert_eq!(translated.as_deref().unwrap_or("-"), *expected, "{line}, {strategy:?}");
            seen += 1;
        }
    }
    assert!(seen > 200, "{seen} cases");
}
