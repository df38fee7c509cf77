package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/tsdb"
)

// sentAlert is an alert that Prometheus would send to Alertmanager.
type sentAlert struct {
	At          int64         `json:"at"`
	Expr        string        `json:"expr"`
	Labels      labels.Labels `json:"labels"`
	Annotations labels.Labels `json:"annotations"`
	StartsAt    int64         `json:"startsAt"`
	EndsAt      int64         `json:"endsAt"`
}

// rulesHandler evaluates the rule file in the request body at each scheduled
// time from start to end (in milliseconds). Groups behave as if a configuration
// reload had added them to Prometheus' rule manager. Rule results are appended
// to the TSDB. The response lists the alerts that would be sent to Alertmanager.
//
// A group's schedule depends on its name and file name. The file parameter sets
// the file name, and the suffix parameter is appended to each group name.
func rulesHandler(db *tsdb.DB, engine *promql.Engine, queryParser parser.Parser) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		sent, err := evaluateRules(r, db, engine, queryParser)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		json.NewEncoder(w).Encode(sent)
	}
}

func evaluateRules(r *http.Request, db *tsdb.DB, engine *promql.Engine, queryParser parser.Parser) ([]sentAlert, error) {
	query := r.URL.Query()
	start, err := strconv.ParseInt(query.Get("start"), 10, 64)
	if err != nil {
		return nil, err
	}
	end, err := strconv.ParseInt(query.Get("end"), 10, 64)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	externalURL, err := url.Parse("http://varve.example")
	if err != nil {
		return nil, err
	}
	var at time.Time
	sent := []sentAlert{}
	manager := rules.NewManager(&rules.ManagerOptions{
		ExternalURL: externalURL,
		QueryFunc:   rules.EngineQueryFunc(engine, db),
		NotifyFunc: func(_ context.Context, expr string, alerts ...*rules.Alert) {
			for _, a := range alerts {
				endsAt := a.ValidUntil
				if !a.ResolvedAt.IsZero() {
					endsAt = a.ResolvedAt
				}
				sent = append(sent, sentAlert{at.UnixMilli(), expr, a.Labels, a.Annotations, a.FiredAt.UnixMilli(), endsAt.UnixMilli()})
			}
		},
		Context:                r.Context(),
		AppendableV2:           db,
		Queryable:              db,
		Logger:                 promslog.NewNopLogger(),
		ResendDelay:            time.Minute,
		GroupLoader:            requestGroupLoader{text, query.Get("suffix"), queryParser},
		DefaultRuleQueryOffset: func() time.Duration { return time.Minute },
		Parser:                 queryParser,
	})
	groups, errs := manager.LoadGroups(time.Minute, labels.EmptyLabels(), externalURL.String(), nil, false, query.Get("file"))
	if errs != nil {
		return nil, errors.Join(errs...)
	}
	for _, group := range groups {
		for _, rule := range group.Rules() {
			if alerting, ok := rule.(*rules.AlertingRule); ok {
				alerting.SetRestored(true)
			}
		}
		at = group.EvalTimestamp(time.UnixMilli(start).UnixNano())
		for ; at.UnixMilli() <= end; at = at.Add(group.Interval()) {
			if at.UnixMilli() < start {
				continue
			}
			group.Eval(r.Context(), at)
			for _, rule := range group.Rules() {
				if rule.LastError() != nil {
					return nil, fmt.Errorf("%s at %v: %w", rule.Name(), at, rule.LastError())
				}
			}
		}
	}
	return sent, nil
}

// requestGroupLoader loads rule groups from a request body instead of a file.
type requestGroupLoader struct {
	text        []byte
	suffix      string
	queryParser parser.Parser
}

func (l requestGroupLoader) Load(_ string, ignoreUnknownFields bool, names model.ValidationScheme) (*rulefmt.RuleGroups, []error) {
	groups, errs := rulefmt.Parse(l.text, ignoreUnknownFields, names, l.queryParser, promslog.NewNopLogger())
	if errs != nil {
		return nil, errs
	}
	for i := range groups.Groups {
		groups.Groups[i].Name += l.suffix
	}
	return groups, nil
}

func (l requestGroupLoader) Parse(query string) (parser.Expr, error) {
	return l.queryParser.ParseExpr(query)
}
