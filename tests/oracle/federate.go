package main

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/web"
)

// federateHandler returns a handler for /federate. Prometheus does not export
// its own handler, so this starts a Prometheus web server and proxies to it.
func federateHandler(db *tsdb.DB, queryParser parser.Parser, logger *slog.Logger) (http.Handler, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	address := &url.URL{Scheme: "http", Host: listener.Addr().String()}
	registry := prometheus.NewRegistry()
	server := web.New(logger, &web.Options{
		Context:         context.Background(),
		LocalStorage:    adminStats{db},
		Storage:         db,
		LookbackDelta:   5 * time.Minute,
		ListenAddresses: []string{address.Host},
		ExternalURL:     address,
		RoutePrefix:     "/",
		Registerer:      registry,
		Gatherer:        registry,
		Parser:          queryParser,
	})
	if err := server.ApplyConfig(&config.DefaultConfig); err != nil {
		return nil, err
	}
	server.SetReady(web.Ready)
	go server.Run(context.Background(), []net.Listener{listener}, "")
	return httputil.NewSingleHostReverseProxy(address), nil
}
