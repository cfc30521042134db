package api

// Payload implements rpcconn.Bulk.
func (x *ReadExtentsReply) Payload() *[]byte { return &x.Data }

// Payload implements rpcconn.Bulk.
func (x *ReadRecordsReply) Payload() *[]byte { return &x.Records }
