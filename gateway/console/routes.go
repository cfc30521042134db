package console

import (
	"net/http"
	"reflect"

	"millrace/client"
)

// How many names a page of a list has, unless the request says otherwise, and at most.
const (
	defaultPage = 1000
	maxPage     = 10_000
)

// routes is the API. After a change, `go test ./gateway/console -update` writes docs/openapi.json.
func (s *Server) routes() []route {
	const get, post = http.MethodGet, http.MethodPost
	var (
		c = s.client

		path      = param{name: "path", kind: "string", required: true, about: "A path of the namespace. Its bytes are percent-encoded, and need not be UTF-8."}
		prefix    = param{name: "prefix", kind: "string", about: "Only names that begin with this."}
		after     = param{name: "after", kind: "string", about: "The field `next` of the page before."}
		recursive = param{name: "recursive", kind: "boolean", about: "All files below the path, and no directories."}
		limit     = param{name: "limit", kind: "integer", least: 1, most: maxPage, about: "At most so many names; 1000 by default."}
		offset    = param{name: "offset", kind: "integer", most: client.MaxLoadPaths, about: "So many names are skipped."}
		maxFiles  = param{name: "max_files", kind: "integer", least: 1, most: client.MaxLoadPaths, about: "The sums end after so many files, and are then `truncated`. No bound by default."}
		medium    = param{name: "medium", kind: "string", about: "memory, ssd or hdd; any by default."}
		probe     = param{name: "probe", kind: "boolean", about: "Masters and workers try each under-store now, if an administrator asks."}
		minutes   = param{name: "minutes", kind: "integer", least: 1, most: 24 * 60, about: "The length of the period, which ends now; 15 by default."}
		workers   = param{name: "workers", kind: "boolean", about: "With the traffic and uptime of each live worker."}
		failed    = param{name: "failed", kind: "boolean", about: "Only changes that are refused, held or conflicts."}
		all       = param{name: "all", kind: "boolean", about: "Also the changes that were not refused."}

		events = endpoint{handle: s.jobEvents, answer: reflect.TypeFor[client.Job](), status: http.StatusOK, contentType: eventsType}
	)
	return []route{
		{get, "/session", "getSession", "The caller's identity and rights", plain(s.session), nil},
		{get, "/status", "getStatus", "The state of the cluster", plain(c.Status), nil},
		{get, "/health", "checkHealth", "The checks of doctor about the cluster, made from this master", answers(s.health), []param{probe}},
		{get, "/activity", "getActivity", "Traffic, latency and errors over time", answers(s.activity), []param{minutes, workers}},
		{get, "/masters", "listMasters", "The masters", list(c.Masters), nil},
		{get, "/workers", "listWorkers", "The workers with their cache directories", list(s.workers), nil},
		{get, "/mounts", "listMounts", "The mounts, gateways and programs that are connected", list(c.Readers), nil},
		{get, "/ufs", "listUnderStores", "The under-stores, and where they are bound", list(c.ListUFS), nil},

		{get, "/ls", "list", "One page of a directory, in byte order", answers(s.ls), []param{path, prefix, after, recursive, limit}},
		{get, "/stat", "stat", "A file or directory, its cached blocks and its rules", byPath(s.stat), []param{path}},
		{get, "/du", "getUsage", "Sums of all below a path, for which the under-store is listed", answers(s.du), []param{path, maxFiles}},
		{get, "/cached", "getCached", "What each worker holds at and below a path, with copies and outdated versions", byPath(c.CachedAt), []param{path}},
		{post, "/free", "free", "Drop what is cached at and below a path", byPath(c.Free), []param{path}},

		{post, "/flush", "flush", "Wait until under-stores with write=back have all that was written at and below a path", byPath(s.flush), []param{path}},
		{get, "/pending", "listPending", "One page of the changes that they do not have yet, and of the conflicts", answers(s.pending), []param{path, after, failed}},
		{http.MethodDelete, "/pending", "discardPending", "Give up refused changes, whose data is lost, and forget conflicts", answers(s.discardPending), []param{path, all}},

		{get, "/rules", "listRules", "The rules for what stays in the cache", list(c.Rules), nil},
		{http.MethodPatch, "/rules", "setRule", "Change settings of a path's rule", takes(http.StatusOK, s.setRule), []param{path}},
		{http.MethodDelete, "/rules", "removeRule", "Remove a path's rule", byPath(c.RemoveRule), []param{path}},
		{post, "/pin", "pin", "Keep what is cached of a path from being evicted", answers(s.pin), []param{path, medium}},
		{post, "/unpin", "unpin", "Let what is cached of a path be evicted again", byPath(c.Unpin), []param{path}},

		{get, "/jobs", "listJobs", "The load jobs, newest first", list(c.Jobs), nil},
		{post, "/jobs", "submitJob", "Start a load job", takes(http.StatusCreated, s.submit), nil},
		{get, "/jobs/{id}", "getJob", "The state of a load job", byID(c.Job), nil},
		{http.MethodPatch, "/jobs/{id}", "setLimits", "Change the limits of a job that is under way, or of a schedule", takes(http.StatusOK, s.setLimits), nil},
		{get, "/jobs/{id}/events", "watchJob", "Server-sent events with the state of a load job, until it ends", events, nil},
		{get, "/jobs/{id}/failures", "listFailures", "One page of what a job could not load", answers(s.failures), []param{offset, limit}},
		{post, "/jobs/{id}/cancel", "cancelJob", "End a job; what is loaded stays", byID(c.CancelJob), nil},
		{post, "/jobs/{id}/retry", "retryJob", "Start a job of what has failed in this one", answersWith(http.StatusCreated, s.retry), nil},
		{get, "/schedules", "listSchedules", "The loads that are repeated, oldest first", list(c.Schedules), nil},
		{http.MethodDelete, "/schedules/{id}", "removeSchedule", "End a schedule; a job of it that is under way continues", byID(s.removeSchedule), nil},
	}
}
