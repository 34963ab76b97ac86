import java.net.InetAddress;
import java.net.URI;
import java.net.UnknownHostException;

/** Prints the first address of each argument, taken as the host of a URI, or "none". */
class Resolve {
    public static void main(String[] names) {
        for (String name : names) {
            try {
                String host = URI.create("tcp://" + name + ":1").getHost();
                System.out.println(InetAddress.getByName(host).getHostAddress());
            } catch (UnknownHostException error) {
                System.out.println("none");
            }
        }
    }
}
