//! A server that passes each request to a test, and sends the test's response.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// After this a test has failed.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) struct Server {
    listener: TcpListener,
    pub(crate) url: String,
}

pub(crate) struct Request {
    stream: BufReader<TcpStream>,
    /// `POST /path`.
    pub(crate) line: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
}

impl Server {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        Self { listener, url }
    }

    pub(crate) async fn next(&self) -> Request {
        let accepted = timeout(DEADLINE, self.listener.accept()).await.unwrap();
        let mut lines = BufReader::new(accepted.unwrap().0).lines();
        let first = lines.next_line().await.unwrap().unwrap();
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = lines.next_line().await.unwrap().unwrap().split_once(": ") {
            headers.insert(name.to_lowercase(), value.to_owned());
        }
        let length = headers.get("content-length");
        let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
        let mut stream = lines.into_inner();
        stream.read_exact(&mut body).await.unwrap();
        Request {
            stream,
            line: first.trim_end_matches(" HTTP/1.1").to_owned(),
            headers,
            body: String::from_utf8(body).unwrap(),
        }
    }

    /// Answers the next request, which has to be this one, and gives its body.
    pub(crate) async fn serve(&self, line: &str, status: u16, answer: Value) -> Value {
        let request = self.next().await;
        assert_eq!(request.line, line);
        request.answer(status, "", answer).await
    }

    /// Answers the next notification, and gives its number.
    pub(crate) async fn hear(&self, status: u16) -> u64 {
        let body = self.next().await.answer(status, "", Value::Null).await;
        body["happening"]["number"].as_u64().unwrap()
    }
}

impl Request {
    /// Answers, and gives the body of the request.
    pub(crate) async fn answer(mut self, status: u16, headers: &str, answer: Value) -> Value {
        let answer = answer.to_string();
        let length = answer.len();
        let text = format!("HTTP/1.1 {status} X\r\n{headers}content-length: {length}\r\n\r\n");
        let text = text + &answer;
        self.stream.write_all(text.as_bytes()).await.unwrap();
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}
