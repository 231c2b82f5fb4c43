package measure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	peerTimeout = 2 * time.Second
	// maxPeerBody is enough for 20,000 functions with a few pods each.
	maxPeerBody        = 64 << 20
	maxConcurrentPeers = 16
	// fullReportInterval is how often a full report is requested instead of the
	// changes. Only a full report shows which functions a peer has removed.
	fullReportInterval = time.Minute
)

// Peers reads the demand at the gateways of the other instances of weir. If a peer cannot be
// read, its last report remains valid: its requests are probably still running.
type Peers struct {
	client http.Client
	last   map[string]peerReport // by address; used by Read only
}

// peerReport is the last known report of one peer. A report that Read has returned is
// not modified.
type peerReport struct {
	report   fleet.DemandReport
	index    map[string]int // position in report.Functions by name; built on demand
	lastFull time.Time      // time of the last full report
}

// NewPeers returns a Peers that has read nothing.
func NewPeers() *Peers {
	return &Peers{
		client: http.Client{
			Timeout: peerTimeout,
			Transport: &http.Transport{
				DialContext:            (&net.Dialer{Timeout: peerTimeout}).DialContext,
				MaxIdleConnsPerHost:    1,
				IdleConnTimeout:        30 * time.Second,
				MaxResponseHeaderBytes: 16 << 10,
			},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		last: map[string]peerReport{},
	}
}

// Read reads all addresses concurrently. If one fails, complete is false and
// reports contains its last report, if any. Peers that are no longer among the
// addresses are forgotten.
func (p *Peers) Read(ctx context.Context, addresses []string) (reports []fleet.DemandReport, complete bool, err error) {
	type result struct {
		peerReport
		err error
	}
	addresses = slices.Compact(slices.Sorted(slices.Values(addresses)))
	results := make([]result, len(addresses))
	var all errgroup.Group
	all.SetLimit(maxConcurrentPeers)
	for i, address := range addresses {
		all.Go(func() error {
			results[i].peerReport, results[i].err = p.fetchReport(ctx, address, p.last[address])
			return nil
		})
	}
	_ = all.Wait() // each error is kept with its result
	complete = true
	last := make(map[string]peerReport, len(addresses))
	for i, address := range addresses {
		current := results[i].peerReport
		if results[i].err != nil {
			complete, err = false, results[i].err
			known := false
			current, known = p.last[address]
			if !known {
				continue
			}
		}
		last[address] = current
		reports = append(reports, current.report)
	}
	p.last = last
	return reports, complete, err
}

// fetchReport requests the changes since the last report, or a full report.
func (p *Peers) fetchReport(ctx context.Context, address string, last peerReport) (peerReport, error) {
	requested := time.Now()
	query := url.Values{}
	if last.report.Revision > 0 && requested.Sub(last.lastFull) < fullReportInterval {
		query.Set(fleet.DemandQuerySince, strconv.FormatInt(last.report.Revision, 10))
		query.Set(fleet.DemandQueryGateway, last.report.Gateway)
	}
	report, err := p.get(ctx, address, query.Encode())
	switch {
	case err != nil:
		return peerReport{}, err
	case report.Since == 0:
		return peerReport{report: report, lastFull: requested}, nil
	case report.Since != last.report.Revision || report.Gateway != last.report.Gateway || len(query) == 0:
		return peerReport{}, fmt.Errorf("read the load of peer %s: the response has changes since revision %d, which was not requested", address, report.Since)
	}
	return last.apply(report), nil
}

// apply returns the report with the changes. Functions that are not in changes keep
// their last demand.
func (r peerReport) apply(changes fleet.DemandReport) peerReport {
	functions := slices.Clone(r.report.Functions)
	if r.index == nil {
		r.index = make(map[string]int, len(functions))
		for i := range functions {
			r.index[functions[i].Function] = i
		}
	}
	for _, d := range changes.Functions {
		if i, known := r.index[d.Function]; known {
			functions[i] = d
		} else {
			r.index[d.Function] = len(functions)
			functions = append(functions, d)
		}
	}
	r.report = changes // for Revision and Now
	r.report.Functions = functions
	return r
}

func (p *Peers) get(ctx context.Context, address, query string) (report fleet.DemandReport, err error) {
	err = p.GetJSON(ctx, address, contract.PeerDemandReportPath, query, &report)
	if err == nil && report.Gateway == "" {
		err = errors.New("the response does not name a gateway")
	}
	if err != nil {
		err = fmt.Errorf("read the load of peer %s: %w", address, err)
	}
	return report, err
}

// GetJSON decodes the response of a peer into v. It is safe for concurrent use.
func (p *Peers) GetJSON(ctx context.Context, address, path, query string, v any) error {
	u := url.URL{Scheme: "http", Host: address, Path: path, RawQuery: query}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return err
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("response %s", resp.Status)
	}
	return json.NewDecoder(io.LimitReader(resp.Body, maxPeerBody)).Decode(v)
}

// Close closes idle connections.
func (p *Peers) Close() { p.client.CloseIdleConnections() }
