//! Tests for the parameters and errors of Mimir's cardinality routes.

use super::fakes::fixture;
use super::get;

#[tokio::test]
async fn invalid_parameters_are_reported_as_in_mimir() {
    let (router, calls) = fixture();
    let names: String = (0..101).map(|i| format!("label_names[]=l{i}&")).collect();
    for (uri, expected) in [
        ("label_names?limit=-1", "'limit' param cannot be less than '0'"),
        ("label_names?limit=501", "'limit' param cannot be greater than '500'"),
        ("label_names?limit=x", "strconv.Atoi: parsing \"x\": invalid syntax"),
        ("label_names?limit=1&limit=2", "multiple 'limit' params are not allowed"),
        ("label_names?selector=a&selector=b", "multiple 'selector' params are not allowed"),
        ("label_names?selector=a(", "failed to parse selector: "),
        ("label_names?count_method=all", "invalid 'count_method' param 'all'. valid options are"),
        ("label_values?limit=1", "'label_names[]' param is required"),
        ("label_values?label_names[]=", "invalid 'label_names' param ''"),
        (&format!("label_values?{names}"), "label values cardinality request label names limit"),
        ("active_series", "missing 'selector' parameter"),
    ] {
        let got = get(&router, &format!("/api/v1/cardinality/{uri}")).await;
        assert_eq!(got.status, 400, "{uri}");
        assert!(got.body.starts_with(expected), "{uri}: {}", got.body);
    }
    assert_eq!(calls.count(), 0);
}
