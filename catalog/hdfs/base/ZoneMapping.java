// Lint class path: org.apache.hadoop:hadoop-common:3.5.0 org.apache.hadoop:hadoop-annotations:3.5.0

import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.net.Proxy;
import java.net.URI;
import java.net.URLConnection;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import org.apache.hadoop.net.DNSToSwitchMapping;
import org.apache.hadoop.net.NetworkTopology;

/**
 * Asks each DataNode for its rack when it registers. Hadoop's own mappings cache by IP address,
 * which does not identify a member, and a replaced member can return in another zone.
 */
public final class ZoneMapping implements DNSToSwitchMapping {
    private static final Pattern DATA_NODE =
            Pattern.compile("data-[0-9]+[.]" + Pattern.quote(System.getProperty("members.domain")));
    /** Short, because the NameNode holds its lock meanwhile. */
    private static final int TIMEOUT_MS = 2000;

    /** Returns null if a DataNode does not answer, which makes it register again. */
    @Override
    public List<String> resolve(List<String> hosts) {
        List<String> racks = new ArrayList<>();
        for (String host : hosts) {
            try {
                boolean isMember = host != null && DATA_NODE.matcher(host).matches();
                racks.add(isMember ? rackOf(host) : NetworkTopology.DEFAULT_RACK);
            } catch (IOException error) {
                System.err.println("cannot read the rack of " + host + ": " + error);
                return null;
            }
        }
        return racks;
    }

    private static String rackOf(String host) throws IOException {
        URI address = URI.create("http://" + host + ":9864/static/rack");
        URLConnection request = address.toURL().openConnection(Proxy.NO_PROXY);
        request.setConnectTimeout(TIMEOUT_MS);
        request.setReadTimeout(TIMEOUT_MS);
        request.setRequestProperty("Connection", "close");
        try (InputStream body = request.getInputStream()) {
            return new String(body.readNBytes(1024), StandardCharsets.UTF_8).strip();
        } catch (FileNotFoundException notYetUpgraded) {
            return NetworkTopology.DEFAULT_RACK;
        }
    }

    @Override
    public void reloadCachedMappings() {}

    @Override
    public void reloadCachedMappings(List<String> hosts) {}
}
