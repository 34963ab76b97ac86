import "@/styles/tokens.css";
import "@/styles/base.css";
import "@/styles/controls.css";
import "@/styles/components.css";
import "@/styles/table.css";
import { QueryClientProvider } from "@tanstack/react-query";
import { createRoot } from "react-dom/client";
import { Router } from "wouter";
import { ActionHost } from "@/actions/ActionHost";
import { queryClient } from "@/api/queryClient";
import { AuthGate } from "@/auth/AuthGate";
import { Shell } from "@/shell/Shell";
import { initTheme } from "@/shell/theme";

const root = document.getElementById("root");
if (!root) throw new Error("index.html has no #root element");

initTheme();
createRoot(root).render(
  <QueryClientProvider client={queryClient}>
    <Router base="/ui">
      <AuthGate>
        <ActionHost>
          <Shell />
        </ActionHost>
      </AuthGate>
    </Router>
  </QueryClientProvider>,
);
