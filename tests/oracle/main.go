// Oracle is the reference implementation for Varve's tests. It serves the
// storage, query engine and HTTP API of Prometheus 3.17 on one listener. Tests
// write the same samples to Varve and to the oracle, and compare the results.
//
//	oracle -listen 127.0.0.1:0 -dir DIR [-forward URL -forward-proto v1|v2] [-all-features] [-plain-chunks]
//
// The first line of output is the listen address. With -forward, Prometheus'
// queue manager sends all stored samples to a remote write endpoint.
//
// In addition to the Prometheus API, the oracle serves these endpoints:
//
//   - POST /generate appends a fixed set of series of every type (generate.go).
//   - POST /append appends the samples in the request (append.go).
//   - POST /transcode re-encodes remote read chunks (transcode.go).
//   - POST /rules evaluates a rule file (rules.go).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/grafana/regexp"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/common/model"
	"github.com/prometheus/common/route"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/notifications"
	api "github.com/prometheus/prometheus/web/api/v1"
)

const queryTimeout = 2 * time.Minute

type settings struct {
	listen, dir           string
	forward, forwardProto string
	allFeatures           bool
	histogramsAsClassic   bool
	plainChunks, headOnly bool
	dayChunks             bool
}

func main() {
	var s settings
	flag.StringVar(&s.listen, "listen", "127.0.0.1:0", "address of the HTTP API")
	flag.StringVar(&s.dir, "dir", "", "data directory")
	flag.StringVar(&s.forward, "forward", "", "remote write URL to which all samples are forwarded")
	flag.StringVar(&s.forwardProto, "forward-proto", "v2", "remote-write protocol: v1 or v2")
	flag.BoolVar(&s.histogramsAsClassic, "histograms-as-classic", false, "query native histograms with custom buckets as classic histograms; implied by -all-features")
	flag.BoolVar(&s.allFeatures, "all-features", false, "enable experimental PromQL features, delayed name removal and start timestamps in rate")
	flag.BoolVar(&s.plainChunks, "plain-chunks", false, "use chunk encodings that Prometheus 2 can read, which drop start timestamps")
	flag.BoolVar(&s.headOnly, "head-only", false, "never compact the head, so that series keep their creation order")
	flag.BoolVar(&s.dayChunks, "day-chunks", false, "cut chunks at day boundaries, like the storage of the PromQL test scripts")
	flag.Parse()
	if err := run(s); err != nil {
		fmt.Fprintln(os.Stderr, "oracle:", err)
		os.Exit(1)
	}
}

func run(s settings) error {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	registry := prometheus.NewRegistry()

	db, err := openStorage(s, logger, registry)
	if err != nil {
		return err
	}
	defer db.Close()
	if s.headOnly {
		db.DisableCompactions()
	}

	if s.forward != "" {
		sender, err := startSender(s, logger, registry)
		if err != nil {
			return err
		}
		defer sender.Close()
		go notify(sender)
	}

	queryParser := parser.NewParser(parser.Options{
		EnableExperimentalFunctions: s.allFeatures,
		EnableBinopFillModifiers:    s.allFeatures,
		EnableUnquotedUTF8Names:     s.allFeatures,
	})
	engine := promql.NewEngine(promql.EngineOpts{
		Logger:                   logger,
		Reg:                      registry,
		MaxSamples:               50_000_000,
		Timeout:                  queryTimeout,
		LookbackDelta:            5 * time.Minute,
		NoStepSubqueryIntervalFn: func(int64) int64 { return time.Minute.Milliseconds() },
		EnableAtModifier:         true,
		EnableNegativeOffset:     true,
		EnableDelayedNameRemoval: s.allFeatures,
		UseStartTimestamps:       s.allFeatures,
		Parser:                   queryParser,

		EnableNativeHistogramsAsClassic: s.allFeatures || s.histogramsAsClassic,
	})

	listener, err := net.Listen("tcp", s.listen)
	if err != nil {
		return err
	}
	federate, err := federateHandler(db, queryParser, logger)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("/federate", federate)
	mux.Handle("/api/v1/", http.StripPrefix("/api/v1", routes(db, engine, queryParser, listener.Addr().String(), logger, registry)))
	mux.HandleFunc("/generate", generateHandler(db))
	mux.HandleFunc("/transcode", transcodeHandler)
	mux.HandleFunc("/append", appendHandler(db))
	mux.HandleFunc("/rules", rulesHandler(db, engine, queryParser))
	mux.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	fmt.Println(listener.Addr().String())

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	server := &http.Server{Handler: mux}
	go func() { <-ctx.Done(); server.Close() }()
	if err := server.Serve(listener); err != http.ErrServerClosed {
		return err
	}
	return nil
}

// openStorage opens a TSDB that stores the same data as Varve: exemplars, start
// timestamps, metadata and samples that are up to two hours out of order.
func openStorage(s settings, logger *slog.Logger, registry *prometheus.Registry) (*tsdb.DB, error) {
	options := tsdb.DefaultOptions()
	options.RetentionDuration = (20 * 365 * 24 * time.Hour).Milliseconds()
	options.OutOfOrderTimeWindow = (2 * time.Hour).Milliseconds()
	options.EnableExemplarStorage = true
	options.MaxExemplars = 1_000_000
	if !s.plainChunks {
		options.EnableSTStorage = true
		options.FloatChunkEncoding = chunkenc.EncXOR2
		options.EnableHistogramSTEncoding = true
	}
	if s.dayChunks {
		options.MinBlockDuration = (24 * time.Hour).Milliseconds()
		options.MaxBlockDuration = options.MinBlockDuration
	}
	options.EnableMetadataWALRecords = true
	return tsdb.Open(s.dir, logger, registry, options, nil)
}

func routes(db *tsdb.DB, engine *promql.Engine, queryParser parser.Parser, address string, logger *slog.Logger, registry *prometheus.Registry) http.Handler {
	a := api.NewAPI(
		compactEngine{engine}, db, db, db,
		func(context.Context) api.ScrapePoolsRetriever { return nil },
		func(context.Context) api.TargetRetriever { return noTargets{} },
		func(context.Context) api.AlertmanagerRetriever { return nil },
		func() config.Config { return config.DefaultConfig },
		map[string]string{},
		api.GlobalURLOptions{ListenAddress: address, Host: address, Scheme: "http"},
		func(f http.HandlerFunc) http.HandlerFunc { return f },
		adminStats{db}, "", false, false, 10_000,
		logger,
		func(context.Context) api.RulesRetriever { return nil },
		50_000_000, 10, 1<<20,
		false,
		regexp.MustCompile(".*"),
		func() (api.RuntimeInfo, error) { return api.RuntimeInfo{}, nil },
		&api.PrometheusVersion{Version: "3.17.0"},
		func() []notifications.Notification { return nil },
		func() (<-chan notifications.Notification, func(), bool) { return nil, func() {}, false },
		registry, registry, nil,
		true, remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType},
		false, false, false,
		5*time.Minute,
		false, true,
		nil, nil,
		api.OpenAPIOptions{ExternalURL: "http://" + address},
		queryParser,
		false, queryTimeout, 0,
	)
	router := route.New()
	a.Register(router)
	return router
}

// noTargets is a TargetRetriever without scrape targets.
type noTargets struct{}

func (noTargets) TargetsActive() map[string][]*scrape.Target  { return nil }
func (noTargets) TargetsDropped() map[string][]*scrape.Target { return nil }
func (noTargets) TargetsDroppedCounts() map[string]int        { return nil }
func (noTargets) ScrapePoolConfig(string) (*config.ScrapeConfig, error) {
	return nil, errors.New("there are no scrape pools")
}

// adminStats adapts the TSDB to the interface of the API's status endpoints.
type adminStats struct{ *tsdb.DB }

func (a adminStats) Stats(label string, limit int) (*tsdb.Stats, error) {
	return a.Head().Stats(label, limit), nil
}

func (a adminStats) WALReplayStatus() (tsdb.WALReplayStatus, error) {
	return tsdb.WALReplayStatus{}, nil
}

func (a adminStats) BlockMetas() ([]tsdb.BlockMeta, error) { return nil, nil }

// startSender starts Prometheus' queue manager, which tails the TSDB's WAL.
func startSender(s settings, logger *slog.Logger, registry *prometheus.Registry) (*remote.Storage, error) {
	sender := remote.NewStorage(logger, registry, func() (int64, error) { return 0, nil }, s.dir, 5*time.Second, nil, false, true, true)
	write := config.DefaultRemoteWriteConfig
	target, err := parseURL(s.forward)
	if err != nil {
		return nil, err
	}
	write.URL = target
	write.SendExemplars = true
	write.SendNativeHistograms = true
	write.ProtobufMessage = remoteapi.WriteV2MessageType
	if s.forwardProto == "v1" {
		write.ProtobufMessage = remoteapi.WriteV1MessageType
	}
	write.QueueConfig.BatchSendDeadline = model.Duration(200 * time.Millisecond)
	promConfig := config.DefaultConfig
	promConfig.RemoteWriteConfigs = []*config.RemoteWriteConfig{&write}
	return sender, sender.ApplyConfig(&promConfig)
}

// notify wakes the WAL watcher, which otherwise polls only every few seconds.
func notify(sender *remote.Storage) {
	for range time.Tick(200 * time.Millisecond) {
		sender.Notify()
	}
}
