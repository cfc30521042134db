package rig

import (
	"encoding/binary"
	"fmt"
	"strings"
)

const (
	modelSuffix = ".safetensors"
	// A shard has so many tensors of one size, behind a header that is padded with spaces.
	shardTensors, shardHeader = 64, 16 << 10
)

// Model makes two shards in the safetensors format, of size bytes together. That is whole MiB.
func Model(size int64) Dataset {
	return Numbered("model", 2, size/2, func(i int) string { return fmt.Sprint("shard-", i, modelSuffix) })
}

// modelHeader returns nil unless the object is a shard of a Model.
func modelHeader(key string, size int64) []byte {
	if !strings.HasSuffix(key, modelSuffix) {
		return nil
	}
	each := (size - shardHeader) / shardTensors
	var tensors []string
	for i := range int64(shardTensors) {
		tensors = append(tensors, fmt.Sprintf(`"layers.%02d.weight":{"dtype":"BF16","shape":[%d],"data_offsets":[%d,%d]}`, i, each/2, i*each, (i+1)*each))
	}
	const length = shardHeader - 8
	return fmt.Appendf(binary.LittleEndian.AppendUint64(nil, length), "%-*s", length, "{"+strings.Join(tensors, ",")+"}")
}
