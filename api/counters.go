package api

// FetchedForReads returns how many bytes under-stores sent for readers. An older process
// does not tell them from those of load jobs, so all that it fetched counts.
func (x *Counters) FetchedForReads() int64 {
	if x == nil || x.UfsBytesForReads == nil {
		return x.GetUfsBytesRead()
	}
	return x.GetUfsBytesForReads()
}
