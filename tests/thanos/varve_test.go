// Runs Thanos' StoreAPI acceptance tests against Varve. run.sh copies this file into
// Thanos' pkg/store package, which defines the tests.

package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/thanos-io/thanos/pkg/store/labelpb"
	"github.com/thanos-io/thanos/pkg/store/storepb"
)

// placeholderName is the metric name given to series without a name, which Varve would
// refuse. It is removed from responses.
const placeholderName = "unnamed"

// remoteWriteAppender buffers samples and sends them to Varve by remote write on Commit.
type remoteWriteAppender struct {
	storage.Appender
	tenant  string
	request prompb.WriteRequest
}

func (w *remoteWriteAppender) Append(_ storage.SeriesRef, l labels.Labels, t int64, v float64) (storage.SeriesRef, error) {
	if l.Get(labels.MetricName) == "" {
		l = labels.NewBuilder(l).Set(labels.MetricName, placeholderName).Labels()
	}
	w.request.Timeseries = append(w.request.Timeseries, prompb.TimeSeries{
		Labels:  prompb.FromLabels(l, nil),
		Samples: []prompb.Sample{{Timestamp: t, Value: v}},
	})
	return 0, nil
}

func (w *remoteWriteAppender) Commit() error {
	body, err := w.request.Marshal()
	if err != nil {
		return err
	}
	request, err := http.NewRequest("POST", os.Getenv("VARVE_WRITE_URL"), bytes.NewReader(snappy.Encode(nil, body)))
	if err != nil {
		return err
	}
	request.Header.Set("X-Scope-OrgID", w.tenant)
	request.Header.Set("Content-Encoding", "snappy")
	request.Header.Set("Content-Type", "application/x-protobuf")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		text, _ := io.ReadAll(response.Body)
		return fmt.Errorf("%s: %s", response.Status, text)
	}
	return nil
}

// varveStore is a StoreServer that forwards requests to Varve for one tenant.
type varveStore struct {
	client storepb.StoreClient
	tenant string
}

func (r varveStore) withTenant(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "thanos-tenant", r.tenant)
}

func (r varveStore) Series(request *storepb.SeriesRequest, server storepb.Store_SeriesServer) error {
	stream, err := r.client.Series(r.withTenant(server.Context()), request)
	if err != nil {
		return err
	}
	for {
		response, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if series := response.GetSeries(); series != nil {
			series.Labels = slices.DeleteFunc(series.Labels, func(l labelpb.ZLabel) bool {
				return l.Name == labels.MetricName && l.Value == placeholderName
			})
		}
		if err := server.Send(response); err != nil {
			return err
		}
	}
}

func (r varveStore) LabelNames(ctx context.Context, request *storepb.LabelNamesRequest) (*storepb.LabelNamesResponse, error) {
	response, err := r.client.LabelNames(r.withTenant(ctx), request)
	if err != nil {
		return nil, err
	}
	metrics, err := r.LabelValues(ctx, &storepb.LabelValuesRequest{
		Label: labels.MetricName, Start: request.Start, End: request.End,
	})
	if err == nil && slices.Equal(metrics.Values, []string{placeholderName}) {
		response.Names = slices.DeleteFunc(response.Names, func(name string) bool { return name == labels.MetricName })
	}
	return response, err
}

func (r varveStore) LabelValues(ctx context.Context, request *storepb.LabelValuesRequest) (*storepb.LabelValuesResponse, error) {
	return r.client.LabelValues(r.withTenant(ctx), request)
}

func TestVarve(t *testing.T) {
	connection, err := grpc.NewClient(os.Getenv("VARVE_STORE"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	defer http.DefaultClient.CloseIdleConnections()
	var tenants atomic.Int32
	start := func(t *testing.T, _ labels.Labels, appendTo func(storage.Appender)) storepb.StoreServer {
		// Each test case uses its own tenant.
		tenant := fmt.Sprintf("case-%d", tenants.Add(1))
		appendTo(&remoteWriteAppender{tenant: tenant})
		return varveStore{client: storepb.NewStoreClient(connection), tenant: tenant}
	}
	testStoreAPIsAcceptance(t, start)
	testStoreAPIsSeriesSplitSamplesIntoChunksWithMaxSizeOf120(t, start)
}
