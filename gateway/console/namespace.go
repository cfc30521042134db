package console

import (
	"context"
	"encoding/base64"
	"net/http"
	"strings"

	"millrace/client"
	"millrace/gateway/document"
)

// listing is one page of a directory.
type listing struct {
	Entries []document.Entry `json:"entries"`
	LeftOut []client.LeftOut `json:"left_out" jsonschema:"The first 1000 names that the page cannot show."`
	Next    string           `json:"next,omitempty" jsonschema:"The parameter after for the next page. The last page has none."`
}

func (s *Server) ls(r *http.Request) (listing, error) {
	page := listing{Entries: []document.Entry{}, LeftOut: []client.LeftOut{}}
	query, limit := r.URL.Query(), number(r, "limit", defaultPage)
	after, err := base64.RawURLEncoding.DecodeString(query.Get("after"))
	if err != nil {
		return page, invalid("the parameter after must be the field next of the page before")
	}
	o := client.ListOptions{
		Prefix: query.Get("prefix"), After: string(after), Recursive: query.Get("recursive") == "true", WithCached: true,
		Limit: limit + 1, // one more shows that there is a next page
		LeftOut: func(o client.LeftOut) {
			if len(page.LeftOut) < defaultPage {
				page.LeftOut = append(page.LeftOut, o)
			}
		},
	}
	last := ""
	for e, err := range s.client.List(r.Context(), pathOf(r), o) {
		if err != nil {
			return page, err
		}
		if len(page.Entries) == limit {
			page.Next = base64.RawURLEncoding.EncodeToString([]byte(last))
			break
		}
		page.Entries = append(page.Entries, document.EntryOf(e.Info()))
		if last = e.Path; e.Dir {
			last += "/"
		}
	}
	return page, nil
}

func (s *Server) stat(ctx context.Context, path string) (document.Stat, error) {
	return document.Describe(ctx, s.client, path)
}

func (s *Server) du(r *http.Request) (document.Usage, error) {
	ctx, path := r.Context(), pathOf(r)
	u, err := s.client.UsageWith(ctx, path, client.UsageOptions{
		LeftOut:  func(client.LeftOut) {}, // the sums count them
		MaxFiles: int64(number(r, "max_files", 0)),
	})
	if err != nil {
		return document.Usage{}, err
	}
	held, err := s.client.RulesAt(ctx, path)
	return document.UsageOf(u, held), err
}

// ruleSettings is the body of a request that changes a rule.
type ruleSettings struct {
	Settings map[string]string `json:"settings" jsonschema:"Keys and values as millrace rules set takes them. An empty value removes a key."`
}

func (s *Server) setRule(r *http.Request, body ruleSettings) (client.RuleChange, error) {
	return s.client.SetRule(r.Context(), pathOf(r), body.Settings)
}

func (s *Server) pin(r *http.Request) (client.RuleChange, error) {
	return s.client.Pin(r.Context(), pathOf(r), strings.ToValidUTF8(r.URL.Query().Get("medium"), "?"))
}
