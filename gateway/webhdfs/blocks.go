package webhdfs

import (
	"context"
	"net"
	"strconv"

	"millrace/block"
	"millrace/client"
)

const rack = "/default-rack"

// describeBlocks describes those of Hadoop's blocks that the request's range touches. A block that is
// not cached has no hosts.
func (l *locality) describeBlocks(ctx context.Context, c *call, describe func(block.Extent, []client.WorkerHost) object) (_ []object, size int64, _ error) {
	offset, length := c.number("offset", 0), c.number("length", -1)
	if c.malformed != nil {
		return nil, 0, c.malformed
	}
	where, err := l.locate(ctx, c.path)
	if err != nil {
		return nil, 0, err
	}
	all, size := []object{}, where.file.Size
	end := size
	if length >= 0 && length < size-offset {
		end = offset + max(length, 1)
	}
	for at := offset / blockSize * blockSize; at < end && offset < size; at += blockSize {
		part := block.Extent{Offset: at, Length: min(blockSize, size-at)}
		hosts := where.holders(part)
		all = append(all, describe(part, hosts[:min(len(hosts), maxHosts)]))
	}
	return all, size, nil
}

// blockLocations answers GETFILEBLOCKLOCATIONS.
func (l *locality) blockLocations(ctx context.Context, c *call) error {
	all, _, err := l.describeBlocks(ctx, c, func(part block.Extent, holders []client.WorkerHost) object {
		hosts, names, racks := []string{}, []string{}, []string{}
		for _, h := range holders {
			hosts, names, racks = append(hosts, h.Name), append(names, h.Address), append(racks, rack+"/"+h.Address)
		}
		return object{"offset": part.Offset, "length": part.Length, "corrupt": false, "hosts": hosts, "names": names, "topologyPaths": racks}
	})
	if err != nil {
		return err
	}
	return c.reply("BlockLocations", object{"BlockLocation": all})
}

// locatedBlocks answers GET_BLOCK_LOCATIONS, which clients before Hadoop 3.4 send instead.
func (l *locality) locatedBlocks(ctx context.Context, c *call) error {
	const emptyToken = "AAAAAA"
	all, size, err := l.describeBlocks(ctx, c, func(part block.Extent, holders []client.WorkerHost) object {
		nodes := []object{}
		for _, h := range holders {
			_, text, _ := net.SplitHostPort(h.Address)
			port, _ := strconv.Atoi(text) // no client connects to it
			nodes = append(nodes, object{"ipAddr": h.Name, "hostName": h.Name, "xferPort": port, "infoPort": 0, "ipcPort": 0, "networkLocation": rack})
		}
		return object{
			"startOffset": part.Offset, "isCorrupt": false, "locations": nodes, "blockToken": object{"urlString": emptyToken},
			"block": object{"blockPoolId": anonymous, "blockId": part.Offset / blockSize, "numBytes": part.Length, "generationStamp": 0},
		}
	})
	if err != nil {
		return err
	}
	return c.reply("LocatedBlocks", object{"fileLength": size, "isUnderConstruction": false, "isLastBlockComplete": true, "locatedBlocks": all})
}
