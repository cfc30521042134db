package health

import (
	"fmt"
	"slices"

	"millrace/client"
	"millrace/internal/text"
	"millrace/internal/ufskind"
)

// These repeat the packages ufs and block, which users of the SDK do not import.
const (
	maxCopies = 3
	shards    = 6
)

// HasNative reports whether the caller sees an under-store of whose files the workers keep copies:
// a native one, or one with write-back.
func HasNative(st *client.Status) bool {
	return slices.ContainsFunc(st.UFS, func(m client.UFSMount) bool { return m.URI == ufskind.NativeURI || m.WriteBack })
}

// NativeFaults returns the problems and warnings about the copies of native and write-back files,
// and about uploads.
func NativeFaults(st *client.Status) (f Findings) {
	if st.Native == nil {
		if HasNative(st) {
			check := "copies of native files"
			if !slices.ContainsFunc(st.UFS, func(m client.UFSMount) bool { return m.URI == ufskind.NativeURI }) {
				check = "pending changes"
			}
			f.Warn(check, "they are not known: there is no leader, or it has not counted them yet", "ask again in a few seconds")
		}
		return f
	}
	for _, u := range st.Native.UFS {
		f = slices.Concat(f, faultsOf(u), backlogFaults(u))
	}
	for _, w := range st.Workers {
		switch check := "durable_dir of worker " + w.ID; {
		case w.Durable == nil:
		case w.Durable.Error != "": // which may be why it is silent
			f.Warn(check, "it takes no replicas: "+w.Durable.Error, "repair the disk, or set worker.durable_dir to another one and restart the worker")
		case w.State != "live": // it takes no replicas anyway
		case w.Durable.BadDisks != "":
			f.Warn(check, "it continues with its other disks: "+w.Durable.BadDisks, "mount or replace the disk, or take it out of the configuration; its replicas are made again")
		case w.Durable.Full:
			f.Warn(check, "it takes no replicas: its disk is full", "remove files or other data from that disk, or add a worker")
		case w.Durable.BadReplicas > 0:
			f.Warn(check, text.Plural(w.Durable.BadReplicas, "replica is", "replicas are")+" missing, short or damaged, as on an old image or a failing disk",
				"they are replaced from good copies; if the worker has a newer disk, start it on that one")
		}
	}
	return f
}

func copiesCheck(u client.NativeUFS) string { return "copies of " + text.Printable(u.Path) }

func faultsOf(u client.NativeUFS) (f Findings) {
	check, path := copiesCheck(u), text.Printable(u.Path)
	repairs := ""
	if u.RepairError != "" {
		repairs = "; a repair failed: " + u.RepairError
	}
	if u.UnavailableSegments > 0 {
		f.Problem(check, text.Size(u.UnavailableBytes)+" cannot be read: no worker that is up has a good copy"+repairs,
			"start the workers that are down; millrace fsck "+path+" names the files, which you must restore or remove if the disks are lost")
		repairs = ""
	}
	if u.DegradedSegments > 0 {
		lacks, advice := fmt.Sprintf("%d copies", u.Copies), "repairs begin by themselves, at the latest 5 minutes after a worker has stopped"
		if u.EncodedSegments > 0 {
			lacks += fmt.Sprintf(" or %d shards", shards)
		}
		if u.FailureDomains < u.Copies || u.EncodedSegments > 0 && u.FailureDomains < shards {
			advice = "repairs wait for another failure domain"
		}
		f.Warn(check, fmt.Sprintf("%s has fewer than %s%s", text.Size(u.DegradedBytes), lacks, repairs),
			advice+"; millrace fsck "+path+" names the files")
	}
	advice := "start, undrain or add a worker in another failure domain, or free its disk"
	if u.Copies > 1 {
		advice += fmt.Sprintf("; or lower copies: millrace ufs set %s copies=%d", path, max(u.FailureDomains, 1))
	}
	if quorum := u.Copies/2 + 1; u.FailureDomains < quorum {
		f.Problem(check, fmt.Sprintf("writes fail: %s, and a write needs %d", DomainsText(u), quorum), advice)
	} else if u.FailureDomains < u.Copies {
		f.Warn(check, DomainsText(u)+": new files get fewer, and repairs and drains wait", advice)
	}
	return f
}

// DomainsText compares the copies of an under-store with the failure domains that there are for them.
func DomainsText(u client.NativeUFS) string {
	return fmt.Sprintf("it has copies=%d, but %s copies", u.Copies, text.Plural(int64(u.FailureDomains), "failure domain takes", "failure domains take"))
}

// checkNative adds to the faults what is well, and what could be kept better.
func (e *checker) checkNative(st *client.Status) {
	e.Findings = append(e.Findings, NativeFaults(st)...)
	if st.Native == nil {
		return
	}
	for _, u := range st.Native.UFS {
		if possible := min(u.FailureDomains, maxCopies); u.Copies < possible {
			e.Warn(copiesCheck(u), fmt.Sprintf("it has copies=%d, although the workers are in %d failure domains", u.Copies, u.FailureDomains),
				fmt.Sprintf("unless its files are easily made again: millrace ufs set %s copies=%d", text.Printable(u.Path), possible))
		} else if len(faultsOf(u)) == 0 && u.EncodedSegments > 0 {
			e.OK(copiesCheck(u), "%s has %d shards, and the other %s has %s", text.Size(u.EncodedBytes), shards,
				text.Size(u.LiveBytes-u.EncodedBytes), text.Plural(int64(u.Copies), "copy", "copies"))
		} else if len(faultsOf(u)) == 0 {
			e.OK(copiesCheck(u), "all %s has %s", text.Size(u.LiveBytes), text.Plural(int64(u.Copies), "copy", "copies"))
		}
		if u.Backlog != nil && len(backlogFaults(u)) == 0 {
			e.OK(uploadsCheck(u), "%s", backlogText(u.Backlog))
		}
	}
}
