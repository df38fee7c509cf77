package chart

import (
	"strings"
	"testing"
)

func TestMisspelledSettingsAreRejected(t *testing.T) {
	for values, expected := range map[string]string{
		"config: {querrier: {}}":                              "'querrier' not allowed",
		"config: {querier: {reads: {max_memroy: 1GiB}}}":      "'max_memroy' not allowed",
		"config: {ruler: {rule_files: [{pth: a}]}}":           "'pth' not allowed",
		"config: {querier: {timeout: 5 minutes}}":             "/config/querier/timeout",
		"config: {querier: {timeout: 5}}":                     "/config/querier/timeout",
		"config: {cluster: {replication: 3}}":                 "'replication' not allowed",
		"config: {log: {format: jsno}}":                       "/config/log/format",
		"config: {querier: {features: [query-costs]}}":        "/config/querier/features/0",
		"limits: {defaults: {rate_limit_status_code: 500}}":   "/limits/defaults/rate_limit_status_code",
		"limits: {default: {}}":                               "'default' not allowed",
		"limits: {defaults: {max_serie: 1}}":                  "'max_serie' not allowed",
		"limits: {tenants: {a: {max_serie: 1}}}":              "'max_serie' not allowed",
		"limits: {tenants: {a: {max_series: many}}}":          "/limits/tenants/a/max_series",
		"limits: {defaults: {max_request_bytes: 1 gigabyte}}": "/limits/defaults/max_request_bytes",
	} {
		_, err := render(t, shared+values)
		if err == nil || !strings.Contains(err.Error(), expected) {
			t.Errorf("%q: got %v", values, err)
		}
	}
}

func TestAllNotationsOfSettingsAreAccepted(t *testing.T) {
	for _, values := range []string{
		"config: {querier: {timeout: 1h30m, reads: {max_memory: 1.5Gi}}, ruler: {query_offset: 0}}",
		"config: {querier: {timeout: '${TIMEOUT}'}, ruler: {concurrency: '${CORES}'}}",
		"config: {bucket: {client: {options: {any_option: true}}}}",
		"config: {log: {format: '${FORMAT}'}, querier: {features: [query-cost]}}",
		"config: {ruler: {rule_files: [a.yaml, {path: b.yaml}]}}",
		"limits: {defaults: {rate_limit_status_code: 429}, tenants: {a: {rate_limit_status_code: '503'}}}",
		"config: {ruler: null, querier: {timeout: null}}",
		"limits: {tenants: {a: {max_series: '1000', max_request_bytes: 1048576}, b: {}}}",
	} {
		if _, err := render(t, shared+values); err != nil {
			t.Errorf("%q: %v", values, err)
		}
	}
}
